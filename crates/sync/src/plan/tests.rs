//! Tests of every decision of the plan, and of the objects and patches that the sync sends.

use std::rc::Rc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use pi_types::docker_config::{Logins, PERSONAL_LOGINS};

use super::*;

const RECORD: &str = "acme.us.pi.secrets.pi/prod";
const EXPIRIES: &str = "expires.acme.us.pi.secrets.pi/prod";
const NOW: i64 = 1_000;

/// A region as one read shows it.
#[derive(Clone)]
struct Region {
    owner: Owner,
    listing: Listing,
}

/// A region whose group has these secrets, each given as name and uid.
fn region(group: &str, secrets: &[(&str, &str)]) -> Region {
    let owner = Owner { cluster: "pi".to_owned(), region: "us".to_owned(), tenant: "acme".to_owned() };
    let uids = secrets.iter().map(|(name, uid)| ((*name).to_owned(), (*uid).to_owned())).collect();
    Region { owner, listing: Listing { group: group.to_owned(), uids, ..Listing::default() } }
}

/// The region that most copies of these tests come from.
fn first() -> Region {
    region("g1", &[("a", "u1"), ("b", "u2")])
}

impl Region {
    fn restored(mut self, times: u64) -> Region {
        self.listing.restores = times;
        self
    }

    fn plan(&self) -> Plan<'_> {
        Plan {
            owner: &self.owner,
            source: "prod",
            listing: &self.listing,
            namespace: "web",
            selector: None,
            identity: None,
            is_selected: true,
            has_rule: true,
            takes_over: false,
            keep_names_for: Duration::from_secs(86_400),
            keep: false,
            adopt: false,
        }
    }

    /// The copy of a secret with the password `old-password`.
    fn copy(&self, name: &str) -> Observed {
        edited(self.plan(), name, |_| {})
    }

    /// The copy that release 0.3.0 wrote.
    fn older_copy(&self, name: &str) -> Observed {
        let mut copy = self.copy(name);
        copy.annotations.retain(|key, _| key != GROUP && key != PLACE);
        copy
    }
}

fn original(plan: Plan<'_>, name: &str, password: &str) -> Original {
    let metadata = PiSecret {
        name: name.to_owned(),
        uid: plan.listing.uids[name].clone(),
        labels: [("team".to_owned(), "web".to_owned())].into(),
        ..PiSecret::default()
    };
    let payload = json!({"auths": {"registry.test": {"username": "bob", "password": password}}});
    Original::new(metadata, Zeroizing::new(payload.to_string().into()))
}

/// A copy with the password `old-password`, as Kubernetes has stored it after `edit`.
fn edited(plan: Plan<'_>, name: &str, edit: impl FnOnce(&mut Value)) -> Observed {
    let mut object = plan.copy(&original(plan, name, "old-password"), None);
    edit(&mut object);
    serde_json::from_value::<Secret>(object).unwrap().into()
}

/// The step for a Secret, if Pi's secrets have this password.
fn step_with(plan: Plan<'_>, password: &str, observed: &Observed) -> Step {
    if plan.maintains(&observed.name, Some(observed)) {
        plan.step(&original(plan, &observed.name, password), Some(observed))
    } else {
        plan.step_without_original(observed)
    }
}

/// The step if Pi has another password than the copy.
fn step(plan: Plan<'_>, observed: &Observed) -> Step {
    step_with(plan, "new-password", observed)
}

/// The step if Pi has the copy's password.
fn step_if_equal(plan: Plan<'_>, observed: &Observed) -> Step {
    step_with(plan, "old-password", observed)
}

#[track_caller]
fn assert_left(step: Step, reason: &str) {
    assert!(matches!(&step, Step::Leave(text) if text.contains(reason)), "{step:?}");
}

#[test]
fn a_copy_is_current_until_its_payload_or_a_field_of_the_sync_differs() {
    let region = first();
    let mut copy = region.copy("a");
    copy.labels.insert("theirs".to_owned(), "1".to_owned());
    assert_eq!(step_if_equal(region.plan(), &copy), Step::Nothing);
    assert_eq!(step(region.plan(), &copy), Step::Write(Write::Update));

    copy.labels.remove("team");
    assert_eq!(step_if_equal(region.plan(), &copy), Step::Write(Write::Update));
    assert_eq!(step_if_equal(region.plan(), &region.older_copy("a")), Step::Write(Write::Update));
}

#[test]
fn a_secret_of_another_owner_is_neither_overwritten_nor_deleted() {
    let (region, empty) = (first(), region("g1", &[]));
    for label in [CLUSTER, REGION, TENANT, NAMESPACE] {
        let mut other = region.copy("a");
        other.labels.insert(label.to_owned(), "other".to_owned());
        other.inherit_marks(&region.copy("a"));
        assert_left(step(Plan { adopt: true, ..region.plan() }, &other), "was synced from");
        assert_eq!(step(empty.plan(), &other), Step::Nothing, "{label}");
    }

    let manual = edited(region.plan(), "a", |it| it["metadata"] = json!({"name": "a"}));
    assert_left(step(region.plan(), &manual), "not created by pi sync");
    assert_eq!(step(Plan { adopt: true, ..region.plan() }, &manual), Step::Write(Write::Adopt));
    assert_eq!(step(Plan { adopt: true, ..empty.plan() }, &manual), Step::Nothing);
}

#[test]
fn a_copy_without_its_marks_stays_owned_but_a_new_secret_of_that_name_does_not() {
    let region = first();
    let bare = edited(region.plan(), "a", |it| it["metadata"] = json!({"name": "a"}));

    let mut stripped = bare.clone();
    stripped.inherit_marks(&region.copy("a"));
    assert_eq!(step(region.plan(), &stripped), Step::Write(Write::Update));

    let mut replaced = bare;
    replaced.uid = "other".to_owned();
    replaced.inherit_marks(&region.copy("a"));
    assert_left(step(region.plan(), &replaced), "not created by pi sync");
}

#[test]
fn a_copy_is_deleted_only_by_the_group_that_had_its_secret() {
    let copy = first().copy("a");
    assert_eq!(step(region("g1", &[]).plan(), &copy), Step::Delete);
    assert_eq!(step(Plan { keep: true, ..region("g1", &[]).plan() }, &copy), Step::Nothing);

    let formed_again = region("g2", &[("c", "u3")]);
    for (keep, adopt) in [(false, false), (true, false), (false, true)] {
        let step = step(Plan { keep, adopt, ..formed_again.plan() }, &copy);
        assert_left(step.clone(), "this copy is from another installation");
        assert_left(step, "| pi secret create a --from-file - -n prod -r us`");
    }
}

#[test]
fn another_installation_overwrites_a_copy_only_with_adopt_or_with_the_same_payload() {
    let (copy, formed_again) = (first().copy("a"), region("g2", &[("a", "u9")]));
    assert_left(step(formed_again.plan(), &copy), "pi secret update a");
    assert_eq!(step(Plan { adopt: true, ..formed_again.plan() }, &copy), Step::Write(Write::Adopt));
    assert_eq!(step_if_equal(formed_again.plan(), &copy), Step::Write(Write::Adopt));

    // The same group has deleted the secret and created it again.
    assert_eq!(step(region("g1", &[("a", "u9")]).plan(), &copy), Step::Write(Write::Update));
}

#[test]
fn a_restored_region_overwrites_its_copies_and_keeps_those_that_the_backup_lacks() {
    let restored = region("g2", &[("a", "u1")]).restored(1);
    for [a, b] in [["a", "b"].map(|it| first().copy(it)), ["a", "b"].map(|it| first().older_copy(it))] {
        assert_eq!(step(restored.plan(), &a), Step::Write(Write::Update));
        assert_left(step(restored.plan(), &b), "It was kept");
        assert_eq!(step(Plan { keep: true, ..restored.plan() }, &b), Step::Nothing);
    }
    assert_eq!(step(region("g2", &[]).restored(1).plan(), &restored.copy("a")), Step::Delete);
}

#[test]
fn nodes_from_before_a_restore_change_no_copy() {
    let copy = region("g2", &[("a", "u1")]).restored(1).copy("a");
    let outdated = first();
    for plan in [outdated.plan(), Plan { adopt: true, ..outdated.plan() }] {
        assert!(matches!(step(plan, &copy), Step::Refuse(text) if text.contains("outdated nodes")));
    }
    let other_uid = region("g1", &[("a", "u0")]);
    assert!(matches!(step(Plan { adopt: true, ..other_uid.plan() }, &copy), Step::Refuse(_)));
}

#[test]
fn an_empty_installation_keeps_the_copies_of_a_restored_region() {
    let mut copy = region("g2", &[("a", "u1")]).restored(1).copy("a");
    assert_left(step(region("g3", &[]).plan(), &copy), "this copy is from another installation");
    assert_eq!(step_if_equal(region("g3", &[("a", "u9")]).plan(), &copy), Step::Write(Write::Adopt));

    copy.annotations.remove(RESTORES);
    assert_left(step(region("g3", &[]).plan(), &copy), "this copy is from another installation");
}

#[test]
fn a_copy_that_records_no_installation_is_never_deleted() {
    let without_a = region("g1", &[("b", "u2")]);
    assert_left(step(without_a.plan(), &first().older_copy("a")), "does not record its installation");
}

#[test]
fn a_copy_without_a_tenant_is_updated_only_if_the_region_has_its_uid() {
    let mut copy = first().older_copy("a");
    copy.labels.retain(|key, _| key == REGION || key == NAMESPACE);
    assert_eq!(step(first().plan(), &copy), Step::Write(Write::Update));
    assert_left(step(region("g1", &[("a", "u9")]).plan(), &copy), "--adopt");

    let empty = region("g1", &[]);
    assert_eq!(step(empty.plan(), &copy), Step::Nothing);
    assert!(empty.plan().warning(&Step::Nothing, None, None, Some(&copy)).unwrap().contains("lacks a label"));
}

#[test]
fn a_copy_that_was_handed_over_to_another_region_is_overwritten_but_not_deleted() {
    let copy = edited(first().restored(1).plan(), "a", |it| it["metadata"]["labels"][REGION] = json!("eu"));
    let mut eu = region("g2", &[("a", "u9")]);
    eu.owner.region = "eu".to_owned();
    assert_eq!(step(eu.plan(), &copy), Step::Write(Write::Adopt));

    eu.listing.uids.clear();
    assert_left(step(eu.plan(), &copy), "this copy is from region us");
}

#[test]
fn a_users_duplicate_of_a_copy_stays() {
    let (region, without_a) = (first(), region("g1", &[("b", "u2")]));
    let mut duplicate = region.copy("a");
    duplicate.name = "chart".to_owned();
    assert_eq!(step(region.plan(), &duplicate), Step::Nothing);
    assert_eq!(step(without_a.plan(), &duplicate), Step::Nothing);
    duplicate.name = "b".to_owned();
    assert_left(step(region.plan(), &duplicate), "not created by pi sync");

    let mut older = region.older_copy("a");
    older.name = "chart".to_owned();
    assert_eq!(step(region.plan(), &older), Step::Nothing);
    assert_left(step(without_a.plan(), &older), "It was kept");

    // In another namespace, which the selector does not match.
    let selecting = Plan { selector: Some("a=1"), ..region.plan() };
    let copy = edited(selecting, "a", |_| {});
    assert_eq!(step(Plan { is_selected: false, namespace: "other", ..selecting }, &copy), Step::Nothing);
}

#[test]
fn a_namespace_that_loses_its_label_loses_only_copies_that_this_selector_caused() {
    let (region, formed_again) = (first(), region("g2", &[]));
    let [one, two] = ["a=1", "b=2"].map(|it| Plan { selector: Some(it), ..region.plan() });
    let copy = edited(one, "a", |_| {});
    assert_eq!(step(Plan { is_selected: false, ..one }, &copy), Step::Delete);
    assert_eq!(step(Plan { is_selected: false, ..two }, &copy), Step::Nothing);
    let unknown = Plan { is_selected: false, listing: &formed_again.listing, ..one };
    assert_left(step(unknown, &copy), "another installation");

    // Two syncs with different selectors agree on a copy.
    let both = edited(two, "a", |it| *it = two.copy(&original(two, "a", "old-password"), Some(&copy)));
    assert_eq!([one, two].map(|plan| step_if_equal(plan, &both)), [Step::Nothing, Step::Nothing]);
}

#[test]
fn an_immutable_copy_is_replaced_only_for_a_new_payload_and_without_a_finalizer() {
    let region = first();
    let mut copy = region.older_copy("a");
    copy.is_immutable = true;
    assert_eq!(step_if_equal(region.plan(), &copy), Step::Write(Write::Update));
    assert_eq!(step(region.plan(), &copy), Step::Write(Write::Replace));

    copy.finalizers = vec!["example.test/keep".to_owned()];
    assert_left(step(region.plan(), &copy), "the finalizers example.test/keep");
}

#[test]
fn a_deleted_copy_that_a_finalizer_holds_is_reported() {
    let mut copy = first().copy("a");
    (copy.is_deleted, copy.finalizers) = (true, vec!["example.test/keep".to_owned()]);
    assert_left(step(region("g1", &[]).plan(), &copy), "still has its password");
}

#[test]
fn an_adopted_secret_loses_its_old_password_and_its_former_owner() {
    let region = first();
    let annotations = json!({LAST_APPLIED: "{}", "note": "was old-password", "ticket": "7"});
    let labels = json!({"app.kubernetes.io/managed-by": "Helm"});
    let metadata = json!({"name": "a", "labels": labels, "annotations": annotations});
    let manual = edited(region.plan(), "a", |it| it["metadata"] = metadata);
    let patch = region.plan().cleanup_patch(&original(region.plan(), "a", "new-password"), &manual).unwrap();

    let removes = |path: &str| patch["metadata"].pointer(path) == Some(&Value::Null);
    assert!(removes("/ownerReferences") && removes("/labels/app.kubernetes.io~1managed-by"));
    assert!(removes("/annotations/kubectl.kubernetes.io~1last-applied-configuration"));
    assert!(removes("/annotations/note") && !removes("/annotations/ticket"));
}

#[test]
fn an_adoption_removes_the_claims_of_other_tools_and_no_copy_gets_them_from_pi() {
    let region = first();
    for (key, stays) in [
        ("app.kubernetes.io/instance", false),
        ("argocd.argoproj.io/tracking-id", false),
        ("reflector.v1.k8s.emberstack.com/auto-reflects", false),
        ("replicator.v1.mittwald.de/replicate-from", false),
        ("generate.kyverno.io/policy-name", false),
        ("cleanup.kyverno.io/ttl", false),
        ("secretgen.carvel.dev/image-pull-secret", false),
        ("objectset.rio.cattle.io/hash", false),
        ("kubed.appscode.com/origin.name", false),
        ("reflector.v1.k8s.emberstack.com/reflection-allowed", true),
        ("replicator.v1.mittwald.de/replicate-to", true),
        ("argocd.argoproj.io/sync-options", true),
        ("helm.sh/resource-policy", true),
        ("team", true),
    ] {
        let mut stored = original(region.plan(), "a", "password");
        stored.metadata.labels.insert(key.to_owned(), "web".to_owned());
        stored.metadata.annotations.insert(key.to_owned(), "web".to_owned());
        let metadata = json!({"name": "a", "labels": {key: "web"}, "annotations": {key: "web"}});
        let theirs = edited(region.plan(), "a", |it| it["metadata"] = metadata);

        let patch = region.plan().cleanup_patch(&stored, &theirs).unwrap();
        let copy = region.plan().copy(&stored, None);
        assert_eq!(patch["metadata"].get("ownerReferences"), Some(&Value::Null));
        for kind in ["labels", "annotations"] {
            assert_eq!(patch["metadata"][kind].get(key).is_none(), stays, "{key}");
            assert_eq!(copy["metadata"][kind].get(key).is_some(), stays, "{key}");
        }
    }
}

#[test]
fn a_copy_loses_only_the_annotations_that_have_a_password() {
    let region = first();
    let with_applied = |applied: Value| {
        edited(region.plan(), "a", |it| {
            it["metadata"]["annotations"][LAST_APPLIED] = json!(applied.to_string())
        })
    };
    assert_eq!(step_if_equal(region.plan(), &with_applied(json!({"metadata": {}}))), Step::Nothing);

    // Release 0.3.0 left it on a Secret that it adopted.
    let copy = with_applied(json!({"data": {PAYLOAD_KEY: "e30="}}));
    assert_eq!(step_if_equal(region.plan(), &copy), Step::Write(Write::Update));
    let patch = region.plan().cleanup_patch(&original(region.plan(), "a", "old-password"), &copy).unwrap();
    assert_eq!(patch["metadata"], json!({"resourceVersion": "1", "annotations": {LAST_APPLIED: null}}));
}

#[test]
fn a_message_that_quotes_the_payload_is_recognized() {
    let region = first();
    let original = original(region.plan(), "a", "old-password");
    assert!(original.is_revealed_by(&format!("denied: {}", region.plan().copy(&original, None))));
    assert!(!original.is_revealed_by("secrets \"a\" is forbidden: exceeded quota"));
}

#[test]
fn nothing_to_copy_is_a_warning() {
    assert_eq!(first().plan().summary(2), "note: web: in sync with us (2 secrets)");
    let line = region("g1", &[]).plan().summary(0);
    assert!(line.starts_with("Warning: web: ") && line.contains("nothing to copy in Pi's namespace prod"));
}

/// The list and the record of an account after its patch, if there is one.
fn patched(
    plan: Plan<'_>,
    before: [&str; 2],
    secrets: &[&Observed],
    deleted: &[&str],
) -> Option<[String; 2]> {
    let [listed, own] = before;
    let account = json!({
        "metadata": {"annotations": {RECORD: own}},
        "imagePullSecrets": listed.split_terminator(',').map(|name| json!({"name": name})).collect::<Value>(),
    });
    let account = serde_json::from_value::<ServiceAccount>(account).unwrap().into();
    let facts = Facts { deleted: deleted.iter().map(|it| (*it).to_owned()).collect() };

    let patch = plan.account_patch(&account, secrets.iter().copied(), &facts, NOW)?;
    let names = patch["imagePullSecrets"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap());
    let record = |key: &str| patch["metadata"]["annotations"][key].as_str().unwrap_or_default().to_owned();
    Some([names.collect::<Vec<_>>().join(","), record(RECORD)])
}

#[test]
fn a_service_account_loses_only_names_that_the_sync_added() {
    let (region, empty) = (first(), region("g1", &[]));
    let (plan, a, b) = (region.plan(), region.copy("a"), region.copy("b"));
    assert_eq!(patched(plan, ["x", ""], &[&a, &b], &[]).unwrap(), ["x,a,b", "a,b"]);
    assert_eq!(patched(plan, ["x,a,b", "a,b"], &[&a], &[]), None);
    let theirs = edited(plan, "a", |it| it["metadata"] = json!({"name": "a"}));
    assert_eq!(patched(empty.plan(), ["x,a,b", "a,b"], &[&theirs, &b], &[]).unwrap(), ["x,b", "b"]);
    // An entry that the sync did not add is never removed.
    assert_eq!(patched(plan, ["a", ""], &[&a], &[]), None);
    assert_eq!(patched(empty.plan(), ["a", ""], &[], &["a"]), None);
    // An entry that another client removed is restored.
    assert_eq!(patched(plan, ["", "a"], &[&a], &[]).unwrap(), ["a", "a"]);
}

#[test]
fn the_names_of_other_tenants_stay_in_a_service_account() {
    let (region, empty) = (first(), region("g1", &[]));
    let mut theirs = region.copy("b");
    theirs.labels.insert(TENANT.to_owned(), "other".to_owned());
    assert_eq!(patched(empty.plan(), ["b,c", ""], &[&theirs], &[]), None);
    assert_eq!(patched(empty.plan(), ["b", "b"], &[&theirs], &[]).unwrap(), ["b", ""]);
}

#[test]
fn outside_its_selection_a_sync_removes_only_the_names_of_copies_that_it_deleted() {
    let region = first();
    let plan = Plan { selector: Some("a=1"), is_selected: false, ..region.plan() };
    assert_eq!(patched(plan, ["a,b", "a"], &[&region.copy("b")], &[]), None);
    assert_eq!(patched(plan, ["a,b", "a,b"], &[], &["a"]).unwrap(), ["b", "b"]);
}

/// An account to which the sync has added the name `a`.
fn account_with(expiries: &str) -> Account {
    let account = json!({
        "metadata": {"annotations": {RECORD: "a", EXPIRIES: expiries}},
        "imagePullSecrets": [{"name": "a"}],
    });
    serde_json::from_value::<ServiceAccount>(account).unwrap().into()
}

/// Whether the account has the name `a` after its patch, and its expiries. `None` without a patch.
fn expired(plan: Plan<'_>, expiries: &str, secrets: &[&Observed], facts: &Facts) -> Option<(bool, Value)> {
    let patch = plan.account_patch(&account_with(expiries), secrets.iter().copied(), facts, NOW)?;
    Some((patch["imagePullSecrets"] != json!([]), patch["metadata"]["annotations"][EXPIRIES].clone()))
}

#[test]
fn the_name_of_a_deleted_secret_stays_for_a_day() {
    let (restored, empty, facts) = (first(), region("g1", &[]), Facts::default());
    assert_eq!(expired(empty.plan(), "", &[], &facts), Some((true, json!("a=87400"))));
    assert_eq!(expired(empty.plan(), "a=soon", &[], &facts), Some((true, json!("a=87400"))));
    assert_eq!(expired(restored.plan(), "a=1001", &[&restored.copy("a")], &facts), Some((true, Value::Null)));
    assert_eq!(expired(restored.plan(), "a=1000", &[], &facts), Some((true, Value::Null)));

    // The recorded time also holds for a sync whose selector does not match the namespace.
    for plan in [empty.plan(), Plan { is_selected: false, ..empty.plan() }] {
        assert_eq!(expired(plan, "a=1001", &[], &facts), None);
        assert_eq!(expired(plan, "a=1000", &[], &facts), Some((false, Value::Null)));
    }

    let wait = |expiries| account_with(expiries).next_expiry(&empty.owner, NOW).map(|it| it.as_secs());
    let waits = ["", "a=1060,b=2000", "a=-5", "a=9223372036854775807"].map(wait);
    assert_eq!(waits, [None, Some(60), Some(1), Some(86_400)]);
}

#[test]
fn the_time_for_which_a_name_stays_is_an_option_that_also_shortens_recorded_times() {
    let (empty, facts) = (region("g1", &[]), Facts::default());
    let plan = |seconds| Plan { keep_names_for: Duration::from_secs(seconds), ..empty.plan() };

    for recorded in ["", "a=87400"] {
        assert_eq!(expired(plan(0), recorded, &[], &facts), Some((false, Value::Null)));
        assert_eq!(expired(plan(60), recorded, &[], &facts), Some((true, json!("a=1060"))));
    }
    assert_eq!(expired(plan(200_000), "", &[], &facts), Some((true, json!("a=201000"))));
    assert_eq!(expired(plan(200_000), "a=87400", &[], &facts), None);
    assert_eq!(expired(Plan { is_selected: false, ..plan(0) }, "a=87400", &[], &facts), None);
}

#[test]
fn the_name_of_a_personal_copy_leaves_immediately() {
    let mut personal = first();
    personal.listing.personal.insert("a".to_owned());
    assert_eq!(expired(personal.plan(), "", &[], &Facts::default()), Some((false, Value::Null)));
}

/// The secret `a` with logins such as `bob@r.test`, of which those for `personal` are personal.
fn with_logins(logins: &str, personal: &str) -> Original {
    let logins = logins.split(' ').map(|login| login.split_once('@').unwrap());
    let auths: Value =
        logins.map(|(user, host)| (host, json!({"username": user, "password": "pw-1"}))).collect();

    let mut metadata = original(first().plan(), "a", "").metadata;
    metadata
        .annotations
        .extend((!personal.is_empty()).then(|| (PERSONAL_LOGINS.to_owned(), personal.to_owned())));
    Original::new(metadata, Zeroizing::new(json!({"auths": auths}).to_string().into()))
}

fn copy_of(original: &Original) -> Observed {
    serde_json::from_value::<Secret>(first().plan().copy(original, None)).unwrap().into()
}

#[test]
fn a_copy_never_gains_a_personal_login_and_loses_one_that_it_has() {
    let region = first();
    let shared = |logins: &str, copy: Option<&Observed>, keep: bool| {
        let part =
            Plan { keep, ..region.plan() }.shareable(Rc::new(with_logins(logins, "r.test,s.test")), copy)?;
        assert!(!part.metadata.annotations.contains_key(PERSONAL_LOGINS));
        let logins = Logins::parse(&part.payload).unwrap();
        Some(Vec::from_iter(logins.iter().map(|it| it.address)).join(" "))
    };
    let all = "alice@r.test alice@https://R.test/v2/ alice@s.test alice@other.test";
    let copy = copy_of(&with_logins("alice@s.test", "s.test"));

    for (copy, keep) in [(None, false), (None, true), (Some(&copy), false), (Some(&copy), true)] {
        assert_eq!(shared(all, copy, keep).unwrap(), "other.test");

        let kept_empty = (copy.is_some() && keep).then(String::new);
        assert_eq!(shared("alice@s.test", copy, keep), kept_empty);
    }
}

#[test]
fn without_a_rule_only_the_syncs_own_copy_from_this_installation_is_deleted() {
    let (region, formed_again) = (first(), region("g2", &[]));
    let own = Identity::new("account", "KEY");
    let copy = edited(Plan { identity: Some(&own), ..region.plan() }, "a", |_| {});
    let without_rule = |region: &Region, identity: &Identity, copy: &Observed| {
        step(Plan { identity: Some(identity), has_rule: false, is_selected: false, ..region.plan() }, copy)
    };

    assert_eq!(own.source_of(&region.owner, "web", &copy), Some("prod"));
    assert_eq!(own.source_of(&region.owner, "of-a-duplicate", &copy), None);
    assert_eq!(without_rule(&region, &own, &copy), Step::Delete);
    assert_left(without_rule(&formed_again, &own, &copy), "Pi may not have its password");
    assert_eq!(without_rule(&region, &own, &region.copy("a")), Step::Nothing);
    for other in [Identity::new("other", "KEY"), Identity::new("account", "OTHER")] {
        assert_eq!(other.source_of(&region.owner, "web", &copy), None);
        assert_eq!(without_rule(&region, &other, &copy), Step::Nothing);
    }
}

#[test]
fn a_copy_changes_its_source_only_if_the_region_has_or_had_its_secret() {
    let (region, copy) = (first(), first().copy("a"));
    assert!(Plan { keep: true, ..region.plan() }.releases(&copy));
    assert!(self::region("g1", &[]).plan().releases(&copy));
    assert!(!self::region("g2", &[]).restored(1).plan().releases(&copy));
    assert!(!region.plan().releases(&first().restored(1).copy("a")));

    let shared = Plan { source: "shared", ..region.plan() };
    assert_left(step(shared, &copy), "was synced from");
    assert_eq!(step(Plan { takes_over: true, ..shared }, &copy), Step::Write(Write::Move));
}
