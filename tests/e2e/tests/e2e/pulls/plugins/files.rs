//! Credential files as the plugins' configuration: the shortest `pi credential create` gives one
//! that pulls, and no program prints one that is given in place of its path.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::request::provider_request;
use pi_e2e::{EU, Exit, Pi, US, shared, tenant};

use super::Machine;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_credential_pulls_without_further_settings_and_guesses_no_target_of_a_change() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("new-file");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    for region in [US, EU] {
        for namespace in ["default", "build"] {
            let password = format!("--docker-password={namespace}-in-{region}");
            let create = ["secret", "create", "regcred", "--docker-server=r.test", "--docker-username=bob"];
            admin.ok(&[&create[..], &[&password, "-n", namespace, "-r", region]].concat()).await;
        }
    }

    let machine_with = async |options: &str| {
        let mut machine = Machine { home: tempfile::tempdir().unwrap(), env: Vec::new() };
        let file = machine.at("credential.yaml").display().to_string();
        let create = format!("credential create ci --tenant {tenant} --output {file} {options}");
        Pi::configured(cluster.dir()).line(&create, Exit::Success).await;
        machine.env.push(("PI_CONFIG", file));
        machine
    };

    // The operator's context has us-central1, and the gateway lists eu-west1 first.
    for (options, expected) in [
        ("--role pull", "default-in-us-central1"),
        ("--role pull -r eu-west1,us-central1", "default-in-eu-west1"),
        ("--role pull --namespaces test,build", "build-in-us-central1"),
        ("--role pull --namespaces default,build", "default-in-us-central1"),
        ("--role access,write --namespaces test,build -r eu-west1", "build-in-eu-west1"),
    ] {
        let mut machine = machine_with(options).await;
        assert_eq!(machine.ask_provider(&[], "r.test/app").await.password(), Some(expected), "{options}");

        if options.contains("write") {
            machine.run(&["pi", "secret", "delete", "regcred"], "").await.exits(Exit::Error);
        } else {
            machine.env.clear();
            machine.ok(&["pi", "config", "import", "credential.yaml"], "").await;
            assert_eq!(machine.ask_provider(&[], "r.test/app").await.password(), Some(expected), "{options}");
        }
    }

    for roles in ["write", "admin", "pull,manage"] {
        let machine = machine_with(&format!("--role {roles}")).await;
        let deleted = machine.run(&["pi", "secret", "delete", "regcred"], "").await;
        deleted.exits(Exit::Usage).reports("no region specified");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_program_prints_a_credential_that_is_given_as_a_path() {
    let mut machine = Machine { home: tempfile::tempdir().unwrap(), env: Vec::new() };
    machine.ok(&["pi", "credential", "create", "ci", "--operator", "--offline", "-o", "ci.yaml"], "").await;
    let text = std::fs::read_to_string(machine.at("ci.yaml")).unwrap();
    let key = text.lines().find_map(|line| line.strip_prefix("secret-key: ")).unwrap();

    for given in [text.clone(), text.replace('\n', " "), STANDARD.encode(&text), key.to_owned()] {
        let is_hidden = async |machine: &Machine, line: &str| {
            let words =
                Vec::from_iter(line.split(' ').map(|word| if word == "TEXT" { &given } else { word }));
            let input =
                if line.contains("provider") { provider_request("r.test/app") } else { "r.test".into() };
            let ran = machine.run(&words, &input).await;

            let printed = format!("{}{}", ran.out, ran.err);
            assert!(
                ran.code != Exit::Success && printed.contains("looks like a file's text"),
                "{line}: {ran:#?}"
            );
            assert!(!printed.contains(key) && !printed.contains(&given[..40]), "{line}: {printed}");
        };

        machine.env.clear();
        for line in [
            "pi --config TEXT secret list",
            "pi config import TEXT",
            "pi config set-credentials ci --from-file TEXT",
            "pi credential create --resume TEXT",
            "docker-credential-pi --config TEXT get",
            "pi-credential-provider --config TEXT",
            "pi-kubelet --config TEXT",
            "pi-gateway --config TEXT",
            "pi sync --namespaces prod --kubeconfig TEXT",
            "pi cluster deploy -f cluster.toml --ca-key TEXT",
            "pi-region backup verify --key-file TEXT backup",
            "pi-region install TEXT",
        ] {
            is_hidden(&machine, line).await;
        }

        // With PI_SERVER, a configuration is optional.
        for variable in [("PI_CONFIG", given.clone()), ("PI_SERVER", "127.0.0.1:1".to_owned())] {
            machine.env.push(variable);
            for line in
                ["pi secret list", "pi config view", "docker-credential-pi get", "pi-credential-provider"]
            {
                is_hidden(&machine, line).await;
            }
        }
    }

    // A private key begins with dashes, and Docker's configuration has no secret key of Pi.
    let pem = "-----BEGIN PRIVATE KEY-----\ncanary\n-----END PRIVATE KEY-----";
    let docker = r#"{"auths":{"r.test":{"username":"bob","password":"canary"}}}"#;
    for (variable, text, line) in [
        ("KEY", pem, "pi-region generate cluster.toml --ca-key \"$KEY\""),
        ("KEY", pem, "pi-region generate cluster.toml --ca-key=\"$KEY\""),
        ("PI_GATEWAY_TLS__KEY", pem, "pi-gateway"),
        ("DOCKER_CONFIG", docker, "pi secret create a --from-docker-config --dry-run=client"),
        ("REGISTRY_AUTH_FILE", docker, "pi integrate podman --write r.test"),
    ] {
        machine.env = vec![(variable, text.to_owned())];
        let ran = machine.run(&["sh", "-c", line], "").await;
        assert!(
            ran.err.contains("looks like a file's text") && !ran.err.contains("canary"),
            "{line}: {ran:#?}"
        );
    }

    // A file that exists may have any name.
    machine.env.clear();
    machine.write(key, "");
    machine.ok(&["chmod", "600", key], "").await;
    machine.ok(&["pi", "--config", key, "config", "view"], "").await;
}
