//! `pi secret rotate`: which logins it replaces, and how it deals with other writers and with
//! Ctrl-C. `tests/e2e` covers repeated rotations, roles and the undo.

use std::io::Write;
use std::process::Child;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pi_test_support::{CommandOutput, Exit};
use serde_json::json;

use crate::fake::Fake;
use crate::home::{Home, WARNING, home_of, two_regions};
use crate::logins::{logins, payload, rows, store, write};

const ROTATE: &str = "secret rotate regcred --docker-server=r.test --docker-password-stdin";
const OLD: &str = "r.test=bob:old-pw";
const NEW: &str = "r.test=bob:new-pw";
const KEEP_OLD: &str = "do not revoke the old password";

#[track_caller]
fn rotate(home: &Home, line: &str) -> CommandOutput {
    let ran = home.run_stdin(line, "new-pw\n");
    ran.succeeded();
    ran
}

/// A rotation after which a login still has the old password.
#[track_caller]
fn rotate_but_leave_some(home: &Home, line: &str) -> CommandOutput {
    let ran = home.run_stdin(line, "new-pw\n");
    ran.exits(Exit::Differs);
    ran
}

fn start(home: &Home) -> Child {
    let line = format!("{ROTATE} --request-timeout=10m");
    home.start(&Vec::from_iter(line.split(' ')), home.directory.path())
}

fn wait_until(has_happened: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !has_happened() {
        assert!(Instant::now() < deadline, "the request arrives");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_rotation_reaches_every_holder_and_prints_the_changes_the_rest_and_the_undo() {
    let home = two_regions();
    store(&home, "regcred", &[OLD, "q.test=carol:her-pw"]);
    store(
        &home,
        "pull -n shop -r eu-west1",
        &["https://R.test:443/v1/=bob:old-pw", "r.test/team=bob:old-pw"],
    );
    store(&home, "mirror -n shop", &["m.test=bob:old-pw"]);

    let ran = rotate_but_leave_some(&home, &format!("{ROTATE} --cluster-name=c"));
    let expected = [
        "eu-west1: shop: secret/pull updated for https://R.test:443/v1/, r.test/team",
        "us-central1: default: secret/regcred updated for r.test",
        "REGION NAMESPACE NAME REGISTRY LOGIN",
        "us-central1 shop mirror m.test old password",
    ];
    assert_eq!(rows(&ran), expected);
    ran.reports("\n  pi --cluster-name=c secret rollback pull -n shop -r eu-west1 --to-revision 2\n");
    ran.reports(
        "\n  pi --cluster-name=c secret rollback regcred -n default -r us-central1 --to-revision 1\n",
    );
    ran.reports("--field-selector type!=helm.sh/release.v1 | pi --cluster-name=c secret outdated regcred");

    assert_eq!(logins(&home, "regcred"), [NEW, "q.test=carol:her-pw"]);
    let pull = logins(&home, "pull -n shop -r eu-west1");
    assert_eq!(pull, ["https://R.test:443/v1/=bob:new-pw", "r.test/team=bob:new-pw"]);
}

#[test]
fn a_secret_that_remembers_no_login_counts_each_other_password_of_its_user() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    store(&home, "regcred", &[OLD]);
    store(&home, "created", &[NEW]);
    store(&home, "personal --annotation=secrets.pi/personal-logins=r.test", &[OLD]);
    store(&home, "mirror -n shop", &["m.test=bob:old-pw"]);
    rotate_but_leave_some(&home, ROTATE);

    for (name, is_unfinalized) in [("created", false), ("personal", false), ("regcred", true)] {
        fake.is_unfinalized.store(is_unfinalized, Ordering::Relaxed);
        let again = rotate_but_leave_some(&home, &ROTATE.replace("regcred", name));
        again.reports("already has this login").reports("may still have the old password");
        assert_eq!(rows(&again)[1..], ["us-central1 shop mirror m.test same user"]);
        assert_eq!(again.err.contains("cannot yet remember"), is_unfinalized, "{again:?}");
        assert!(!again.err.contains("rollback"), "{again:?}");
    }
}

#[test]
fn while_a_region_is_down_the_named_secret_changes_only_if_its_old_login_is_remembered() {
    let personal = " --annotation=secrets.pi/personal-logins=r.test";
    for (is_unfinalized, mark, expected) in [(false, "", NEW), (true, "", OLD), (false, personal, OLD)] {
        let fake = Fake::start(&["eu-west1", "us-central1"], &["eu-west1"]);
        fake.fails_fast.store(true, Ordering::Relaxed);
        fake.is_unfinalized.store(is_unfinalized, Ordering::Relaxed);
        let home = home_of(&fake);
        store(&home, &format!("regcred{mark}"), &[OLD]);
        store(&home, "pull", &[OLD]);

        let ran = home.run_stdin(ROTATE, "new-pw");
        ran.reports(KEEP_OLD).reports("repeat this command").exits(Exit::Partial);
        assert_eq!([logins(&home, "pull"), logins(&home, "regcred")], [[NEW], [expected]]);
        assert_eq!(ran.err.contains("is changed last"), expected == OLD, "{ran:?}");
        assert_eq!(ran.err.matches("upgrade finalize -r us-central1`").count(), usize::from(is_unfinalized));

        home.run_stdin(ROTATE, "new-pw").exits(Exit::Partial);
        fake.up("eu-west1");
        rotate(&home, ROTATE);
        assert_eq!(logins(&home, "regcred"), [NEW]);
    }
}

#[test]
fn the_new_password_goes_only_to_the_named_host_and_only_where_the_old_one_was() {
    let home = two_regions();
    let planted = [
        "r.test=bob:guessed-pw",
        "r.test/a=carol:old-pw",
        "r.test:5000=bob:old-pw",
        "*.test=bob:old-pw",
        "sub.r.test=bob:old-pw",
        "r.test.other.test=bob:old-pw",
        "other.test/r.test=bob:old-pw",
        "r.test@other.test=bob:old-pw",
    ];
    store(&home, "regcred", &[OLD]);
    store(&home, "planted -n dev", &planted);
    store(&home, "mixed -n dev", &[OLD, "https://r.test=bob:guessed-pw"]);

    let ran = rotate_but_leave_some(&home, ROTATE);
    assert_eq!(logins(&home, "planted -n dev"), planted);
    assert_eq!(logins(&home, "mixed -n dev"), [NEW, "https://r.test=bob:guessed-pw"]);
    assert_eq!(rows(&ran).iter().filter(|row| row.contains(" planted ")).count(), planted.len());

    // A pattern gets the password if the user names that pattern.
    rotate_but_leave_some(
        &home,
        "secret rotate planted -n dev --docker-server=*.test --docker-password-stdin",
    );
    let changed = Vec::from_iter(logins(&home, "planted -n dev").into_iter().filter(|it| it.contains("new")));
    assert_eq!(changed, ["*.test=bob:new-pw"]);
}

#[test]
fn a_copy_of_the_named_secret_that_a_writer_has_planted_does_not_choose_the_old_login() {
    let home = two_regions();
    let planted = ["r.test=bob:guessed-pw"];
    store(&home, "regcred", &[OLD]);
    store(&home, "regcred -r eu-west1", &planted);
    home.run_stdin(ROTATE, "new-pw").fails(Exit::Error, "has different logins in eu-west1 and us-central1");
    assert_eq!(logins(&home, "regcred"), [OLD]);

    // The same holds for a copy that appears between a rotation and its repetition.
    rotate(&home, &format!("{ROTATE} -r us-central1"));
    home.run("secret delete regcred -r eu-west1");
    store(&home, "regcred -r eu-west1", &planted);
    home.run_stdin(ROTATE, "new-pw")
        .fails(Exit::Error, "was created in eu-west1 after us-central1 got the new login");
    assert_eq!(logins(&home, "regcred -r eu-west1"), planted);

    rotate(&home, &format!("{ROTATE} -r eu-west1"));
    assert_eq!(logins(&home, "regcred -r eu-west1"), [NEW]);
}

#[test]
fn the_advice_for_a_row_changes_only_that_row() {
    const OLDER: [&str; 3] = ["r.test=bob:older-pw", "r.test/team=bob:older-pw", "q.test=carol:her-pw"];
    let others = ["other -n legacy", "pull -n contractor", "pull -n legacy -r eu-west1"];
    let values = [
        ("NAMESPACE", "legacy"),
        ("NAME", "pull"),
        ("REGISTRY", "r.test"),
        ("REGION", "us-central1"),
        ("USER", "second"),
    ];

    for (option, expected) in [("", NEW), (" --docker-username=second", "r.test=second:new-pw")] {
        let home = two_regions();
        store(&home, "regcred", &[OLD]);
        store(&home, "pull -n legacy", &OLDER);
        others.iter().for_each(|place| store(&home, place, &OLDER));

        let ran = rotate(&home, &format!("{ROTATE}{option}"));
        assert!(!ran.err.contains(KEEP_OLD), "{ran:?}");
        let advice = ran.err.split('`').find_map(|quoted| quoted.strip_prefix("pi ")).unwrap().to_owned();
        rotate(&home, &values.iter().fold(advice, |line, (word, value)| line.replace(word, value)));

        assert_eq!(logins(&home, "pull -n legacy"), [expected, OLDER[1], OLDER[2]]);
        assert_eq!(others.map(|place| logins(&home, place)), [OLDER; 3]);
    }
}

#[test]
fn the_old_password_under_any_username_is_marked_and_stays() {
    let home = two_regions();
    let left =
        ["r.test=oauth2:old-pw", "r.test/a=Bob:old-pw", "m.test=oauth2:old-pw", "r.test/b=carol:her-pw"];
    store(&home, "regcred", &[OLD]);
    store(&home, "left", &left);
    write(&home, "create", "token", &json!({"auths": {"r.test": {"identitytoken": "old-pw"}}}));

    let expected = [
        "us-central1 default left r.test old password",
        "us-central1 default left r.test/a old password",
        "us-central1 default left m.test old password",
        "us-central1 default token r.test old password",
    ];
    for option in [" --dry-run", ""] {
        let ran = rotate_but_leave_some(&home, &format!("{ROTATE}{option}"));
        ran.reports(&format!("{WARNING}{KEEP_OLD}"))
            .reports("other users for this registry are unchanged: 1");
        assert_eq!(rows(&ran)[2..], expected);
        assert!(!format!("{ran:?}").contains("oauth2"), "{ran:?}");
    }
    assert_eq!(logins(&home, "left"), left);
}

#[test]
fn fail_if_left_changes_nothing_while_a_login_would_keep_the_old_password() {
    let home = two_regions();
    let strict = format!("{ROTATE} --fail-if-left");
    store(&home, "regcred --all-regions", &[OLD]);
    store(&home, "pull", &[OLD]);
    store(&home, "unrelated", &["r.test=bob:other-pw", "r.test/a=carol:her-pw"]);

    for left in ["r.test=ci:old-pw", "m.test=bob:old-pw"] {
        store(&home, "left -n ci -r eu-west1", &[left]);
        for option in [" --dry-run", ""] {
            let refused = home.run_stdin(&format!("{strict}{option}"), "new-pw");
            refused.reports("error: --fail-if-left: ").reports("Nothing was changed").exits(Exit::Differs);
            assert_eq!(rows(&refused)[1], format!("eu-west1 ci left {} old password", &left[..6]));
        }
        for place in ["regcred", "regcred -r eu-west1", "pull"] {
            assert_eq!(logins(&home, place), [OLD]);
        }
        home.run("secret delete left -n ci -r eu-west1").succeeded();
    }

    // Only the regions of `-r` count, and the second run still finds what the first has left out.
    store(&home, "left -r eu-west1", &["r.test=ci:old-pw"]);
    rotate(&home, &format!("{strict} -r us-central1"));
    home.run_stdin(&strict, "new-pw").exits(Exit::Differs);
    assert_eq!([logins(&home, "pull"), logins(&home, "regcred -r eu-west1")], [[NEW], [OLD]]);

    home.run("secret delete left -r eu-west1").succeeded();
    rotate(&home, &strict);
    assert_eq!(logins(&home, "regcred -r eu-west1"), [NEW]);
}

#[test]
fn fail_if_left_finds_the_old_password_as_a_token_or_as_a_username() {
    let home = two_regions();
    let strict = format!("{ROTATE} --fail-if-left");
    store(&home, "regcred", &[OLD]);
    store(&home, "left", &[NEW]);
    // At another registry, this is the name of an unrelated user.
    store(&home, "unrelated", &["m.test=old-pw:his-pw"]);

    for entry in [
        json!({"username": "bob", "password": "unused", "identitytoken": "old-pw"}),
        json!({"username": "bob", "password": "new-pw", "identitytoken": "old-pw"}),
        json!({"identitytoken": "other", "registrytoken": "old-pw"}),
        json!({"username": "old-pw", "password": "x-oauth-basic"}),
    ] {
        write(&home, "update", "left", &json!({"auths": {"r.test": entry}}));
        let refused = home.run_stdin(&strict, "new-pw");
        refused.reports("error: --fail-if-left: ").reports("Nothing was changed").exits(Exit::Differs);
        assert_eq!(rows(&refused)[1..], ["us-central1 default left r.test old password"], "{entry}");

        // Without this option, the advised update would keep the old password as the username.
        assert_eq!(refused.err.contains("--docker-username=USER"), entry["username"] == "old-pw", "{entry}");
    }

    let advised =
        "secret update left --merge --docker-server=r.test --docker-username=bob --docker-password-stdin";
    home.run_stdin(advised, "new-pw").succeeded();
    rotate(&home, &strict);
    assert_eq!([logins(&home, "regcred"), logins(&home, "left")], [[NEW], [NEW]]);
}

#[test]
fn a_user_whose_name_was_its_password_does_not_count_as_that_password() {
    let home = two_regions();
    store(&home, "regcred", &["r.test=admin:admin"]);
    store(&home, "other", &["r.test=admin:another-token"]);

    rotate(&home, &format!("{ROTATE} --fail-if-left"));
    assert_eq!(logins(&home, "regcred"), ["r.test=admin:new-pw"]);
}

#[test]
fn all_names_of_docker_hub_are_one_host() {
    let home = two_regions();
    let names = ["https://index.docker.io/v1/", "docker.io/team", "registry-1.docker.io"];
    let with = |password: &str| names.map(|name| format!("{name}=bob:{password}"));

    let old = with("old-pw");
    store(&home, "regcred", &Vec::from_iter(old.iter().map(String::as_str)));
    rotate(&home, &ROTATE.replace("r.test", "docker.io"));
    assert_eq!(logins(&home, "regcred"), with("new-pw"));
}

#[test]
fn a_path_chooses_between_the_logins_of_one_host() {
    let home = two_regions();
    store(&home, "regcred", &["r.test/a=bob:old-pw", "r.test/b=carol:her-pw"]);
    store(&home, "whole", &[OLD]);
    home.run_stdin(ROTATE, "new-pw")
        .fails(Exit::Usage, "Choose one with --docker-server (r.test/a, r.test/b)");

    rotate(&home, &ROTATE.replace("r.test", "r.test/a"));
    assert_eq!(logins(&home, "regcred"), ["r.test/a=bob:new-pw", "r.test/b=carol:her-pw"]);
    assert_eq!(logins(&home, "whole"), [NEW]);
}

#[test]
fn a_new_user_replaces_the_old_one_also_in_the_region_that_an_earlier_run_left_out() {
    let home = two_regions();
    let entry = json!({"username": "bob", "password": "old-pw", "email": "bob@r.test"});
    write(&home, "create", "regcred --all-regions", &json!({"auths": {"r.test": entry}, "other": 1}));
    store(&home, "mirror", &["m.test=bob:older-pw"]);

    let line = format!("{ROTATE} --docker-username=second");
    rotate(&home, &format!("{line} -r us-central1")).reports("--old-username=bob -r us-central1 -f -`");
    assert_eq!(logins(&home, "regcred"), ["r.test=second:new-pw"]);
    home.run_stdin(ROTATE, "new-pw")
        .fails(Exit::Usage, "Specify the user of the new password with --docker-username");

    assert!(rows(&rotate(&home, &line)).contains(&"us-central1 default mirror m.test same user".to_owned()));
    let stored = home.run("secret get regcred -r eu-west1 --reveal").json();
    assert_eq!(stored["auths"]["r.test"]["username"], "second");
    assert_eq!((&stored["auths"]["r.test"]["email"], &stored["other"]), (&json!("bob@r.test"), &json!(1)));
}

#[test]
fn an_identity_token_is_replaced_by_a_token_or_by_a_password() {
    let home = two_regions();
    let with = |token: &str| json!({"auths": {"r.test": {"identitytoken": token}}});
    for (name, token) in [("regcred", "old-pw"), ("same", "old-pw"), ("other", "other-pw")] {
        write(&home, "create", name, &with(token));
    }

    rotate(&home, ROTATE);
    assert_eq!(home.run("secret get same --reveal").json(), with("new-pw"));
    rotate(&home, &format!("{ROTATE} --docker-username=bob"));
    assert_eq!(logins(&home, "same"), [NEW]);
    assert_eq!(home.run("secret get other --reveal").json(), with("other-pw"));
}

#[test]
fn a_password_file_from_windows_gives_every_holder_the_same_password() {
    let utf16 = Vec::from_iter("\u{feff}new-pw\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    for saved in ["\u{feff}new-pw\r\n".as_bytes(), &utf16] {
        let home = two_regions();
        store(&home, "regcred", &[OLD]);
        store(&home, "legacy -n shop", &[OLD]);
        std::fs::write(home.path("new-password"), saved).unwrap();

        rotate(&home, &ROTATE.replace("-stdin", "-file=new-password"));
        assert_eq!([logins(&home, "regcred"), logins(&home, "legacy -n shop")], [[NEW], [NEW]]);
        home.run("secret outdated regcred").prints("");
    }
}

#[test]
fn a_dry_run_and_a_mistake_change_nothing() {
    let home = two_regions();
    store(&home, "regcred", &[OLD]);
    store(&home, "pull", &[OLD]);

    let dry = rotate(&home, &format!("{ROTATE} --dry-run"));
    let line = |name| format!("us-central1: default: secret/{name} updated for r.test (server dry run)");
    assert_eq!(rows(&dry), [line("pull"), line("regcred")]);
    assert!(!dry.err.contains("rollback"), "{dry:?}");
    home.run_stdin(&format!("{ROTATE} --dry-run"), "new-pw \n").reports("Warning: ");

    let with_id = format!("{ROTATE} --request-id=01936f4e-7c00-7abc-8def-0123456789ab");
    for (line, code, cause) in [
        ("secret rotate regcred --docker-password-stdin", Exit::Usage, "--docker-server is missing"),
        (
            "secret rotate regcred --docker-server=r.test --from-docker-config",
            Exit::Usage,
            "takes one password",
        ),
        (&ROTATE.replace("r.test", "r.test,m.test"), Exit::Usage, "takes one registry"),
        (&ROTATE.replace("r.test", "m.test"), Exit::Usage, "only for r.test"),
        (&ROTATE.replace("regcred", "absent"), Exit::Error, "`pi secret list -A -r eu-west1,us-central1`"),
        (&with_id, Exit::Usage, "needs no --request-id"),
    ] {
        home.run_stdin(line, "new-pw").fails(code, cause);
    }
    home.run_stdin(ROTATE, "\n").fails(Exit::Usage, "is empty");
    assert_eq!([logins(&home, "regcred"), logins(&home, "pull")], [[OLD], [OLD]]);
}

#[test]
fn a_password_that_does_not_fit_into_one_secret_changes_none() {
    let home = two_regions();
    store(&home, "regcred", &[OLD]);
    store(&home, "first", &[OLD]);
    store(&home, "paths", &[OLD, "r.test/a=bob:old-pw"]);

    let refused = home.run_stdin(ROTATE, &"x".repeat(2_100));
    refused
        .fails(Exit::Error, "secret \"paths\" in namespace default, with the new login")
        .reports("limit is 4096");
    assert_eq!([logins(&home, "regcred"), logins(&home, "first")], [[OLD], [OLD]]);

    let shortened = home.run_stdin(ROTATE, &"x".repeat(1_200));
    shortened.reports("secret/paths was too large").succeeded();
    assert_eq!(logins(&home, "paths")[0], format!("r.test=bob:{}", "x".repeat(1_200)));
}

#[test]
fn concurrent_changes_stay() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = home_of(&fake);
    for name in ["regcred", "extended", "replaced", "deleted"] {
        store(&home, name, &[OLD]);
    }

    // The command has read the second region, and waits for the first one.
    let lock = fake.first_region.blocking_lock();
    let mut child = start(&home);
    child.stdin.take().unwrap().write_all(b"new-pw").unwrap();
    wait_until(|| fake.accesses.load(Ordering::Relaxed) == 5);

    write(&home, "update", "extended", &payload(&[OLD, "q.test=carol:her-pw"]));
    write(&home, "update", "replaced", &payload(&["r.test=bob:own-pw"]));
    home.run("secret delete deleted");
    drop(lock);

    let CommandOutput { code, err, .. } = child.wait_with_output().unwrap().into();
    assert_eq!((code, err.matches("was skipped").count()), (Exit::Success, 2), "{err}");
    assert_eq!(logins(&home, "extended"), [NEW, "q.test=carol:her-pw"]);
    assert_eq!(logins(&home, "replaced"), ["r.test=bob:own-pw"]);
    assert_eq!(logins(&home, "regcred"), [NEW]);
    home.run("secret get deleted").fails(Exit::Error, "not found");
}

#[test]
fn a_secret_that_is_created_during_the_prompt_is_rotated() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    store(&home, "regcred", &[OLD]);

    let mut child = start(&home);
    wait_until(|| fake.accesses.load(Ordering::Relaxed) == 1);
    store(&home, "late", &[OLD]);
    child.stdin.take().unwrap().write_all(b"new-pw").unwrap();

    assert!(child.wait_with_output().unwrap().status.success());
    assert_eq!(logins(&home, "late"), [NEW]);
}

#[test]
fn after_ctrl_c_a_second_run_finishes_the_rotation() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let names = ["first", "regcred", "stalls", "third"];
    names.iter().for_each(|name| store(&home, name, &[OLD]));

    let mut child = start(&home);
    child.stdin.take().unwrap().write_all(b"new-pw").unwrap();
    wait_until(|| fake.hanging.load(Ordering::Relaxed));
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::INT)
        .unwrap();

    let CommandOutput { code, err, .. } = child.wait_with_output().unwrap().into();
    assert_eq!(code, Exit::Unknown, "{err}");
    assert!(err.contains("pi secret rollback first ") && err.contains("repeat this command"), "{err}");
    assert!(err.contains("interrupted. 1 further object was not changed"), "{err}");
    assert_eq!(names.map(|name| logins(&home, name)), [[NEW], [OLD], [OLD], [NEW]]);

    rotate(&home, ROTATE);
    assert_eq!(names.map(|name| logins(&home, name)), [[NEW]; 4]);
}
