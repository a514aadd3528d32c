//! Files that one build's `pi` writes and the other's reads, and the JSON that scripts parse.

use pi_e2e::status::is_from_load;
use pi_e2e::{Exit, Pi, US, eventually, tenant};
use serde_json::Value;

use super::build::Build;
use super::plugins;
use super::site::{Site, await_pulled};

/// Hands a credential file, configuration files and an exported secret from `writer` to `reader`.
pub async fn hand_over(site: &Site, writer: &Build, reader: &Build) {
    let tenant = tenant("files");
    site.create_login(&site.admin(&tenant, writer).await, "regcred").await;
    let credential = site.new_path();
    let create = ["credential", "create", "alice", "--tenant", &tenant, "--role", "admin"];
    site.operator(writer).ok(&[&create[..], &["-r", US, "--output", &credential]].concat()).await;

    // The reader takes the keys from the credential file.
    let pi = Pi::with_config(site.new_path()).with_programs(reader.dir());
    configure(site, &pi, &credential).await;
    assert_lists_the_secret(&pi).await;

    // The reader uses and changes the writer's configuration, which the writer can still use.
    let config = site.new_path();
    let [writing, reading] =
        [writer, reader].map(|build| Pi::with_config(&config).with_programs(build.dir()));
    configure(site, &writing, &credential).await;
    assert_lists_the_secret(&reading).await;
    reading.ok(&["config", "set-context", "spare", "--cluster", "pi-dev", "--user", "alice"]).await;
    assert_lists_the_secret(&writing).await;

    use_imported_configuration(site, &credential, writer, reader).await;
    plugins::assert_both_answer(site, &Pi::with_config(&credential).with_programs(reader.dir())).await;

    let export = site.write(writing.ok(&["secret", "get", "regcred", "--reveal", "-o", "yaml"]).await.out);
    assert_eq!(reading.ok(&["apply", "-f", &export]).await.out, "secret/regcred unchanged\n");
}

/// Writes a configuration with the commands of `pi config`.
async fn configure(site: &Site, pi: &Pi, credential: &str) {
    let server = format!("--server={}", site.cluster.gateways().join(","));
    let ca = format!("--certificate-authority={}", site.cluster.ca().unwrap().display());
    pi.ok(&["config", "set-cluster", "pi-dev", &server, &ca]).await;
    pi.ok(&["config", "set-credentials", "alice", "--from-file", credential]).await;
    pi.ok(&["config", "set-context", "work", "--cluster", "pi-dev", "--user", "alice", "--region", US]).await;
    pi.ok(&["config", "use-context", "work"]).await;
}

async fn use_imported_configuration(site: &Site, credential: &str, writer: &Build, reader: &Build) {
    let config = site.new_path();
    Pi::with_config(&config).with_programs(writer.dir()).ok(&["config", "import", credential]).await;

    assert_lists_the_secret(&Pi::with_config(&config).with_programs(reader.dir())).await;
}

async fn assert_lists_the_secret(pi: &Pi) {
    assert_eq!(pi.ok(&["secret", "list", "-o", "name"]).await.out, "secret/regcred\n");
}

/// Expects the current `pi` to print every JSON field of the released one, with the same type.
pub async fn compare_json(site: &Site, released: &Build, current: &Build) {
    let tenant = tenant("json");
    let admins = [site.admin(&tenant, released).await, site.admin(&tenant, current).await];
    site.create_login(&admins[0], "regcred").await;
    let digest = site.create_pod(&admins[0], "app", "regcred").await;
    await_pulled(&admins[0], "app", &digest).await;

    let operators = [site.operator(released), site.operator(current)];
    let commands: [(&[Pi; 2], &[&str]); 9] = [
        (&admins, &["secret", "get", "regcred", "--reveal"]),
        (&admins, &["secret", "list"]),
        (&admins, &["pod", "list"]),
        (&admins, &["info"]),
        (&admins, &["region", "list"]),
        (&operators, &["config", "view"]),
        (&operators, &["credential", "list", "--tenant", &tenant]),
        (&operators, &["machine", "list", "-r", US]),
        (&operators, &["cluster", "keys", "-r", US]),
    ];
    for ([old, new], args) in commands {
        let path = format!("pi {}: ", args.join(" "));
        assert_keeps_fields(&old.json(args).await, &new.json(args).await, &path);
    }

    let [old, new] = &operators;
    assert_keeps_fields(&healthy_status(old).await, &healthy_status(new).await, "pi cluster status: ");
}

/// The JSON of `pi cluster status` once it has no alarm, apart from those of a busy machine.
async fn healthy_status(pi: &Pi) -> Value {
    let healthy = || async {
        let ran = pi.run(&["cluster", "status", "-r", US, "-o", "json"]).await.unwrap();
        let mut status: Value = serde_json::from_str(&ran.out).ok()?;
        let alarms = std::mem::take(status.pointer_mut("/regions/0/alarms")?.as_array_mut()?);
        let code = if alarms.is_empty() { Exit::Success } else { Exit::Warned };
        (ran.code == code && alarms.iter().all(is_from_load)).then_some(status)
    };
    eventually("the region is healthy", healthy).await.unwrap()
}

fn assert_keeps_fields(old: &Value, new: &Value, path: &str) {
    assert_eq!(std::mem::discriminant(old), std::mem::discriminant(new), "{path} was {old} and is {new}");

    for (name, field) in old.as_object().into_iter().flatten() {
        assert_keeps_fields(field, &new[name], &format!("{path}.{name}"));
    }
    for (index, item) in old.as_array().into_iter().flatten().enumerate() {
        assert_keeps_fields(item, &new[index], &format!("{path}[{index}]"));
    }
}
