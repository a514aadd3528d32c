//! `pi credential …`: API credentials in all regions at once. Every region keeps its own record, so each command asks every
//! region, prints a line for each, and can be repeated until all agree.

use std::future::Future;
use std::path::{Path, PathBuf};

use pi_auth::{AccessKeyId, Grant};
use pi_client::{Connection, KeyFile};
use pi_types::RegionName;
use serde_json::json;

use super::{connect_as, print_value};
use crate::args::{
    AccessKeys, ApiCredentialCommand, ApiCredentialCreateArgs, ApiCredentialListArgs, Format, GlobalArgs,
};
use crate::config::{self, Config};
use crate::failure::{Failure, Tally, error_line};
use crate::fanout::{self, Targets, labelled};
use crate::host::Host;
use crate::output::{Table, age, timestamp};
use crate::service::{ApiCredentialView, Freshness, Service};
use crate::settings::{Authority, Settings, Side};

/// Runs one of them.
pub(super) async fn run(
    command: ApiCredentialCommand,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result<(), Failure> {
    match command {
        ApiCredentialCommand::Create(args) => create(args, global, host).await,
        ApiCredentialCommand::List(args) => list(&args, global, host).await,
        ApiCredentialCommand::Disable(args) => {
            let (keys, force) = (args.keys, args.force);
            let (service, targets) = connect(global, host).await?;
            let service = &service;
            let work = |region, key| async move { service.disable_credential(&region, &key, force).await };
            change(&keys, &targets, "disabled", is_kubelets, host, work).await
        }
        ApiCredentialCommand::Enable(keys) => {
            let (service, targets) = connect(global, host).await?;
            let service = &service;
            let work = |region, key| async move { service.enable_credential(&region, &key).await };
            change(&keys, &targets, "enabled", is_kubelets, host, work).await
        }
        ApiCredentialCommand::SetRoles(args) => {
            let (service, targets) = connect(global, host).await?;
            let (service, role) = (&service, args.role);
            let work = |region, key| async move { service.set_credential_roles(&region, &key, role).await };
            change(&args.keys, &targets, &format!("has roles {role}"), is_kubelets, host, work).await
        }
        ApiCredentialCommand::Delete(args) => {
            let (keys, force) = (args.keys, args.force);
            let (service, targets) = connect(global, host).await?;
            let service = &service;
            let work = |region, key| async move { service.delete_credential(&region, &key, force).await };
            // So that a deletion that some regions missed can be repeated to its end.
            change(&keys, &targets, "deleted", |_| true, host, work).await
        }
    }
}

/// A client with the operator's credential, and the regions: those of -r, else all. A region in the context or the
/// environment is where one works, not where credentials are known.
async fn connect(global: &GlobalArgs, host: &mut Host) -> Result<(Service, Targets), Failure> {
    let (_, service, targets) = connect_as(Side::Operator, &in_regions(global, None), host).await?;
    Ok((service, targets))
}

/// What its holder needs beside the keys: how this command itself reaches the cluster.
async fn connection(
    settings: &Settings,
    service: &Service,
    targets: &Targets,
    global: &GlobalArgs,
) -> Result<Connection, Failure> {
    let pem = match settings.authority()? {
        Authority::None => None,
        Authority::File(file) => Some(std::fs::read(file).map_err(|cause| {
            Failure::local(format!("error reading {}: {}", file.display(), pi_client::plain(&cause)))
        })?),
        Authority::Pem(pem) => Some(pem.clone()),
    };
    // Its holder works in one region most of the time: that of -r, else the only one.
    let region = match (global.region.as_slice(), targets.regions.as_slice()) {
        ([region], _) => Some(region.clone()),
        (_, [only]) => Some(only.to_string()),
        _ => None,
    };
    // A region knows the cluster's name best; the configuration may call it otherwise.
    let mut cluster_name = service.cluster_name().to_owned();
    for region in &targets.regions {
        if let Ok(info) = service.region(region, Freshness::Stale).await {
            cluster_name = info.cluster;
            break;
        }
    }
    Ok(Connection {
        server: settings.endpoints()?.join(","),
        cluster_name,
        certificate_authority_data: pem.map(|it| String::from_utf8_lossy(&it).into_owned()),
        region,
    })
}

/// The options with the regions to act in: `only`, else those of -r, else all.
fn in_regions(global: &GlobalArgs, only: Option<&RegionName>) -> GlobalArgs {
    let mut global = global.clone();
    if let Some(region) = only {
        global.region = vec![region.to_string()];
        global.all_regions = false;
    } else if global.region.is_empty() {
        global.all_regions = true;
    }
    global
}

async fn create(args: ApiCredentialCreateArgs, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    let mut new = match &args.resume {
        Some(file) => KeyFile::read(file)?,
        None => generate(&args, global)?,
    };
    if args.offline {
        return hand_out_offline(&new, &args, global, host);
    }
    if let Some(user) = &args.set_credentials {
        // What is wrong with it is said before a region is told.
        user_entry(user, global, host)?;
    }
    let only = match &new.grant {
        Grant::Kubelet { region, .. } => Some(region),
        Grant::Tenant { .. } | Grant::Operator => None,
    };
    let (settings, service, targets) = connect_as(Side::Operator, &in_regions(global, only), host).await?;
    if let Some(name) = &args.set_credentials
        && !matches!(new.grant, Grant::Operator)
        && let Some(key) = user_entry(name, global, host)?.0.user(name).and_then(|it| it.access_key.clone())
        && settings.acts_with(key.expose())
    {
        return Err(Failure::usage(format!(
            "user {name:?} has the operator's keys that this command acts with: give --set-credentials another name"
        )));
    }
    let is_handed_out = args.resume.is_none() && args.set_credentials.is_none();
    if is_handed_out && !matches!(new.grant, Grant::Kubelet { .. }) {
        let connection = connection(&settings, &service, &targets, global).await?;
        if connection.region.is_none() && args.output.is_some() {
            host.note("note: the file names no region, so its holder must give -r REGION");
        }
        new.connection = Some(connection);
    }
    // Before a region is told, so that a key that one knows is not lost with this process.
    if let Some(file) = &args.output {
        new.write(file)?;
    }
    let is_printed = args.resume.is_none() && args.output.is_none() && args.set_credentials.is_none();
    let (tally, is_known) = tell(&new, &service, &targets, is_printed, host).await?;
    if is_known {
        hand_out(&new, &args, is_printed, global, host)?;
        if tally.failed > 0 {
            let file =
                args.resume.as_deref().or(args.output.as_deref()).unwrap_or(Path::new("FILE")).display();
            let saved = if is_printed { " (FILE: what was printed, mode 0600)" } else { "" };
            host.note(&format!(
                "note: repeat it for the regions that failed with 'pi credential create --resume {file}'{saved}"
            ));
        }
    } else if let Some(file) = &args.output
        && let Err(cause) = std::fs::remove_file(file)
    {
        host.note(&format!("note: remove {}, whose key no region knows: {cause}", file.display()));
    }
    tally.outcome()
}

/// Tells all regions at once, and prints a line for each. Also whether one knows the credential now, or may.
async fn tell(
    new: &KeyFile,
    service: &Service,
    targets: &Targets,
    is_printed: bool,
    host: &mut Host,
) -> Result<(Tally, bool), Failure> {
    let (mut tally, mut is_known) = (Tally::default(), false);
    fanout::each(
        targets,
        host,
        |region| async move { service.create_credential(&region, new).await },
        |host, region, outcome| match outcome {
            Ok(_) => {
                tally.done += 1;
                is_known = true;
                let line = labelled(targets.label(region), &line(&new.access_key, "created"));
                // Where the keys are the data on standard output, lines are not.
                if is_printed {
                    host.note(line.trim_end());
                    Ok(())
                } else {
                    host.print(line)
                }
            }
            Err(failure) => {
                is_known |= failure.may_have_happened();
                failed(targets.label(region), &failure, &mut tally, host)
            }
        },
    )
    .await?;
    Ok((tally, is_known))
}

/// Puts the keys of a credential that a region knows where they were asked for, if they are not there yet.
fn hand_out(
    new: &KeyFile,
    args: &ApiCredentialCreateArgs,
    is_printed: bool,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result<(), Failure> {
    let done = match &args.set_credentials {
        Some(user) => write_user(user, new, global, host),
        None if is_printed => host.print(new.to_yaml()?.as_bytes()),
        None => Ok(()),
    };
    if done.is_err() && args.resume.is_none() && args.output.is_none() {
        let key = &new.access_key;
        host.note(&format!(
            "note: the secret key of {key} is lost; delete it with 'pi credential delete {key}'"
        ));
    }
    done
}

/// Hands out keys that no region is told of; of an operator, prints what makes nodes know it.
fn hand_out_offline(
    new: &KeyFile,
    args: &ApiCredentialCreateArgs,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result<(), Failure> {
    if args.output.is_none() && args.set_credentials.is_none() {
        return Err(Failure::usage(
            "--offline needs a place for the keys: --output FILE or --set-credentials USER",
        ));
    }
    if let Some(file) = &args.output {
        new.write(file)?;
    }
    if let Some(user) = &args.set_credentials {
        write_user(user, new, global, host)?;
    }
    if new.grant == Grant::Operator {
        let (access_key, public_key) = (new.access_key, new.public_key());
        host.note("note: for the configuration of every node (pi-region):");
        host.print(format!("[operator]\naccess_key_id = \"{access_key}\"\npublic_key = \"{public_key}\"\n"))?;
    }
    Ok(())
}

/// Makes the keys, in memory.
fn generate(args: &ApiCredentialCreateArgs, global: &GlobalArgs) -> Result<KeyFile, Failure> {
    // clap demands a name.
    let name = args.name.clone().ok_or_else(|| Failure::usage("give the credential a NAME"))?;
    Ok(KeyFile::generate(name, grant(args, global)?)?)
}

/// What a new credential is for.
fn grant(args: &ApiCredentialCreateArgs, global: &GlobalArgs) -> Result<Grant, Failure> {
    match (&args.tenant, args.role, &args.kubelet, args.operator) {
        (Some(tenant), Some(roles), None, false) => Ok(Grant::Tenant { tenant: tenant.clone(), roles }),
        (None, _, Some(node_name), false) => {
            let [region] = global.region.as_slice() else {
                return Err(Failure::usage("a kubelet's credential is for one region: give --region REGION"));
            };
            let region = region
                .parse()
                .map_err(|invalid| Failure::usage(format!("invalid region {region:?}: {invalid}")))?;
            Ok(Grant::Kubelet { node_name: node_name.clone(), region })
        }
        (None, _, None, true) => Ok(Grant::Operator),
        _ => Err(Failure::usage(
            "say what it is for: --tenant TENANT --role ROLES, --kubelet NODE --region REGION, or --operator",
        )),
    }
}

/// The configuration with an entry for this user, and where it is.
fn user_entry(user: &str, global: &GlobalArgs, host: &Host) -> Result<(Config, PathBuf), Failure> {
    if user.trim().is_empty() {
        return Err(Failure::usage("--set-credentials: the name of a user must not be empty"));
    }
    let path = config::path(global, host)?;
    let mut config = config::load(&path)?;
    config.user_entry(user);
    Ok((config, path))
}

fn write_user(user: &str, new: &KeyFile, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    let (mut config, path) = user_entry(user, global, host)?;
    let (access_key, secret_key) = new.keys();
    config.user_entry(user).set_keys(&access_key, secret_key);
    config::store(&path, &config)?;
    host.note(&format!("note: user {user:?} of {} has its keys now", path.display()));
    Ok(())
}

/// `credential/PIAK… created`.
fn line(access_key: &AccessKeyId, done: &str) -> String {
    format!("credential/{access_key} {done}")
}

fn failed(label: Option<&str>, failure: &Failure, tally: &mut Tally, host: &mut Host) -> Result<(), Failure> {
    tally.fail(failure);
    host.note(&error_line(label, failure));
    Ok(())
}

/// Does the same to each credential in each region, and prints a line for each. A region without the credential is done where
/// another one had it and `may_lack` says that this is as it should be; a misspelt access key is an error everywhere.
async fn change<Work>(
    keys: &AccessKeys,
    targets: &Targets,
    done: &str,
    may_lack: fn(&ApiCredentialView) -> bool,
    host: &mut Host,
    work: impl Fn(RegionName, AccessKeyId) -> Work,
) -> Result<(), Failure>
where
    Work: Future<Output = Result<ApiCredentialView, Failure>>,
{
    let (mut tally, mut absent) = (Tally::default(), Vec::new());
    let mut lacked = Vec::new();
    let work = &work;
    fanout::each(
        targets,
        host,
        |region| of_each(keys, region, work),
        |host, region, outcomes| {
            let label = targets.label(region);
            for (key, outcome) in outcomes {
                match outcome {
                    Ok(view) => {
                        tally.done += 1;
                        if may_lack(&view) {
                            lacked.push(key);
                        }
                        host.print(labelled(label, &line(&key, done)))?;
                    }
                    Err(failure) if failure.is_credential_not_found() => {
                        absent.push((region.clone(), key, failure));
                    }
                    Err(failure) => failed(label, &failure, &mut tally, host)?,
                }
            }
            Ok(())
        },
    )
    .await?;
    for (region, key, failure) in absent {
        let label = targets.label(&region);
        if lacked.contains(&key) {
            tally.done += 1;
            host.print(labelled(label, &line(&key, "was not there")))?;
        } else {
            failed(label, &failure, &mut tally, host)?;
        }
    }
    tally.outcome()
}

/// A kubelet's credential is in its own region alone.
fn is_kubelets(view: &ApiCredentialView) -> bool {
    view.grant.starts_with("kubelet/")
}

/// The outcomes in one region, one credential after the other.
async fn of_each<Work>(
    keys: &AccessKeys,
    region: RegionName,
    work: &impl Fn(RegionName, AccessKeyId) -> Work,
) -> Vec<(AccessKeyId, Work::Output)>
where
    Work: Future,
{
    let mut outcomes = Vec::new();
    for key in &keys.access_keys {
        outcomes.push((*key, work(region.clone(), *key).await));
    }
    outcomes
}

/// A credential, and the regions that have it just so.
type Row = (ApiCredentialView, Vec<String>);

async fn list(args: &ApiCredentialListArgs, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    let (service, targets) = connect(global, host).await?;
    let (service, tenant) = (&service, args.tenant.as_ref());
    let (answers, tally) = fanout::gather(&targets, host, |region| async move {
        Ok((service.list_credentials(&region, tenant).await?, region))
    })
    .await?;
    let rows = merged(answers);
    match args.output {
        Some(Format::Name) => {
            let mut names: Vec<_> =
                rows.iter().map(|(it, _)| format!("credential/{}\n", it.access_key)).collect();
            names.dedup();
            host.print(names.concat())?;
        }
        Some(format) => {
            let items: Vec<_> = rows.iter().map(value).collect();
            print_value(json!({"credentials": items}), format, host)?;
        }
        None if rows.is_empty() && tally.failed == 0 => host.note("No credentials found."),
        None if rows.is_empty() => {}
        None => {
            // One that did not answer, or was not asked, may have it otherwise.
            let all = (tally.failed == 0 && global.region.is_empty()).then_some(tally.done);
            let table = table(&rows, all, host.now_ms());
            host.print(if args.no_headers { table.render_rows() } else { table.render() })?;
        }
    }
    tally.outcome()
}

/// One row for each credential, with the regions in which it is the same; regions that disagree have rows of their own.
fn merged(answers: Vec<(Vec<ApiCredentialView>, RegionName)>) -> Vec<Row> {
    let mut rows: Vec<Row> = Vec::new();
    for (views, region) in answers {
        for view in views {
            let same = |row: &&mut Row| {
                // When each region stored it is its own affair.
                let create_time_ms = row.0.create_time_ms;
                row.0 == ApiCredentialView { create_time_ms, ..view.clone() }
            };
            match rows.iter_mut().find(same) {
                Some((first, regions)) => {
                    first.create_time_ms = first.create_time_ms.min(view.create_time_ms);
                    regions.push(region.to_string());
                }
                None => rows.push((view, vec![region.to_string()])),
            }
        }
    }
    rows.sort_by(|a, b| (&a.0.access_key, &a.1).cmp(&(&b.0.access_key, &b.1)));
    rows
}

/// `all`: how many regions there are, if each was asked and answered.
fn table(rows: &[Row], all: Option<usize>, now_ms: i64) -> Table {
    let mut table = Table::new(vec!["ACCESS KEY", "PRINCIPAL", "FOR", "ROLES", "STATUS", "REGIONS", "AGE"]);
    for (view, regions) in rows {
        let everywhere = Some(regions.len()) == all && !view.grant.starts_with("kubelet/");
        table.row(vec![
            view.access_key.clone(),
            view.principal.clone(),
            view.grant.clone(),
            if view.roles.is_empty() { "<none>".to_owned() } else { view.roles.clone() },
            if view.disabled { "disabled".to_owned() } else { "enabled".to_owned() },
            if everywhere { "all".to_owned() } else { regions.join(",") },
            age(now_ms - view.create_time_ms),
        ]);
    }
    table
}

fn value((view, regions): &Row) -> serde_json::Value {
    let roles: Vec<&str> = view.roles.split(',').filter(|it| !it.is_empty()).collect();
    let key: [u8; 32] = view.public_key.as_slice().try_into().unwrap_or_default();
    json!({
        "accessKey": view.access_key,
        "publicKey": pi_auth::PublicKey::from_bytes(key).to_string(),
        "principal": view.principal,
        "for": view.grant,
        "roles": roles,
        "disabled": view.disabled,
        "regions": regions,
        "creationTimestamp": timestamp(view.create_time_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(access_key: &str, disabled: bool, create_time_ms: i64) -> ApiCredentialView {
        ApiCredentialView {
            access_key: access_key.to_owned(),
            public_key: vec![7; 32],
            principal: "alice".to_owned(),
            grant: "tenant/acme".to_owned(),
            roles: "admin".to_owned(),
            disabled,
            create_time_ms,
        }
    }

    #[test]
    fn a_credential_has_one_line_where_regions_agree_and_several_where_they_do_not() {
        let region = |name: &str| name.parse::<RegionName>().unwrap();
        let rows = merged(vec![
            (vec![view("PIAKA", false, 5_000), view("PIAKB", false, 0)], region("eu")),
            (vec![view("PIAKA", false, 3_000), view("PIAKB", true, 0)], region("us")),
        ]);
        assert_eq!(
            table(&rows, Some(2), 8_000).render(),
            "ACCESS KEY   PRINCIPAL   FOR           ROLES   STATUS     REGIONS   AGE\n\
             PIAKA        alice       tenant/acme   admin   enabled    all       5s\n\
             PIAKB        alice       tenant/acme   admin   enabled    eu        8s\n\
             PIAKB        alice       tenant/acme   admin   disabled   us        8s\n"
        );
    }
}
