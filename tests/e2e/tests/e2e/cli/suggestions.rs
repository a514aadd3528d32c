//! The commands that messages suggest must work.
//!
//! - `mistakes.rs` lists ordinary mistakes. Each is made on a real cluster, and every command in
//!   its output is run and must succeed.
//! - `source.rs` finds every command in the messages of the source. Each must parse. Each must also
//!   have been run, with the same options, unless [`ONLY_PARSED`] excuses it.
//!
//! So a new suggestion fails these tests until a mistake leads to it.

mod mistakes;
mod source;

use std::collections::BTreeSet;

use pi_e2e::Exit;
use pi_e2e::shell::{Shell, with_cluster};

use self::mistakes::{MISTAKES, Mistake, SETUP};

/// The starts of the [`signature`]s that no mistake on a healthy, shared cluster leads to.
const ONLY_PARSED: &[&str] = &[
    // These need a failed node, or change the whole region.
    "pi-region",
    "pi cluster add-node",
    "pi cluster apply",
    "pi cluster audit",
    "pi cluster deploy",
    "pi cluster form",
    "pi cluster history",
    "pi cluster keys",
    "pi cluster move-node",
    "pi cluster remove-node",
    "pi cluster replace-node",
    "pi cluster restart",
    "pi cluster restore",
    "pi cluster rotate-key",
    "pi cluster transfer-leader",
    "pi cluster undrain",
    "pi cluster upgrade",
    // These need a kubelet, an issuer, a region's last operator or an older region.
    "pi apply --force -f",
    "pi config set-credentials --from-file",
    "pi credential create --issuer",
    "pi credential create --kubelet",
    "pi credential create --offline --operator",
    "pi credential create --operator",
    "pi credential disable",
    "pi credential enable",
    "pi diff",
    "pi version",
    // These are steps of setting up Docker, Podman or Kubernetes.
    "pi credential create --namespaces --output --role --tenant",
    "pi credential create --output --role --tenant",
    "pi integrate",
    "pi secret get --reveal -o",
    "pi sync",
    // This needs a kubelet. `wait.rs` runs it.
    "pi wait",
    // This needs a restored region, or a key that could not be saved.
    "pi credential delete",
    // These need a login command.
    "pi auth whoami",
    "pi config import --allow-exec",
    // `compare.rs` runs this one, which exits with 7 after the mistake.
    "pi secret compare",
    // These ask for a confirmation or a password. `copy.rs` and `manifests.rs` run them.
    "pi secret copy",
    "pi secret update --docker-server --docker-username --force",
    // The list of exit codes names this one, and suggests no command.
    "pi secret outdated",
    // This needs a node that has lost a file. `replaced_files.rs` runs it.
    "pi cluster backup --output",
    // These need a registry.
    "pi create secret --verify",
    "pi secret describe",
    "pi secret update --docker-password-stdin --docker-server",
    "pi secret verify",
    // These messages quote a form of `pi get`, and suggest no command.
    "pi get -o",
    "pi get secrets/",
];

/// With 4 and 6, `pi cluster status` has worked and shows an alarm, as it may on a busy machine.
const SUCCESS: [Exit; 3] = [Exit::Success, Exit::Alarmed, Exit::Warned];

/// The options that select cluster, region and namespace. Each takes a value.
const PLACE_OPTIONS: [&str; 6] = ["--config", "--context", "--server", "--region", "-r", "-n"];

#[tokio::test]
async fn every_suggested_command_gets_further_than_the_mistake() {
    with_cluster(|shell| {
        shell.execute(SETUP).succeeded();

        let mut problems = Vec::new();
        let mut ran = Vec::new();
        for mistake in MISTAKES {
            match follow(mistake, shell) {
                Ok(commands) => ran.extend(commands),
                Err(problem) => problems.push(format!("$ {}\n{problem}", mistake.line)),
            }
        }

        problems.extend(never_run(&ran));
        assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    })
    .await;
}

#[test]
fn every_command_in_a_message_parses() {
    let shell = Shell::unconfigured();
    let refusal = |command: &str| {
        let ran = shell.execute(&format!("{} --help", source::with_samples(command)));
        (ran.code != Exit::Success).then_some(ran.err)
    };
    for wrong in ["pi secret lsit", "pi secret list --regoin {region}", "pi-region restore --wrong"] {
        assert!(refusal(wrong).is_some(), "{wrong}");
    }

    let commands = source::commands();
    assert!(commands.len() > 100, "found only {} commands", commands.len());
    let problems: Vec<String> = commands
        .iter()
        .filter_map(|(command, file)| Some(format!("{file}: `{command}`: {}", refusal(command)?)))
        .collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Makes a mistake, and runs the commands that its output suggests. Returns them.
fn follow(mistake: &Mistake, shell: &Shell) -> Result<Vec<String>, String> {
    let execute =
        |line: &str| shell.execute(&format!("{}\necho s3cret | {{ {line}; }}", mistake.environment));

    let failed = execute(mistake.line);
    let output = format!("{}{}", failed.err, failed.out);
    if failed.code != mistake.code || !output.contains(mistake.cause) {
        return Err(format!("expected exit code {} and {:?}: {failed:#?}", mistake.code, mistake.cause));
    }

    let mut commands = Vec::from_iter(source::quoted(&output).map(|command| mistake.fill(command)));
    commands.retain(|command| !command.contains(" secret compare "));
    commands.dedup();
    if commands.is_empty() {
        return Err(format!("it suggests no command:\n{output}"));
    }
    for command in &commands {
        let ran = execute(command);
        if !SUCCESS.contains(&ran.code) {
            return Err(format!("{output}The suggested `{command}` fails: {ran:#?}"));
        }
    }

    if mistake.is_repaired {
        let again = execute(mistake.line);
        if again.code != Exit::Success {
            return Err(format!("it still fails after {commands:?}: {again:#?}"));
        }
    }
    Ok(commands)
}

/// Reports the suggestions of the source that are not among the commands that `ran`.
fn never_run(ran: &[String]) -> Vec<String> {
    let ran: Vec<_> = ran.iter().flat_map(|line| source::own_commands(line)).map(signature).collect();

    let mut problems = Vec::new();
    for (command, file) in source::commands() {
        let (path, options) = signature(&source::with_samples(&command));
        let is_run = ran.iter().any(|other| other.0 == path && other.1.is_superset(&options));

        let shown = options.iter().fold(path, |text, option| format!("{text} {option}"));
        if !is_run && !ONLY_PARSED.iter().any(|start| shown.starts_with(start)) {
            problems.push(format!("{file}: no mistake leads to `{command}` ({shown}). Add one to MISTAKES"));
        }
    }
    problems
}

/// A command's subcommands and the names of its options, without [`PLACE_OPTIONS`].
fn signature(command: &str) -> (String, BTreeSet<String>) {
    const WITHOUT_SUBCOMMANDS: [&str; 6] = ["apply", "info", "label", "options", "sync", "version"];

    let mut path = Vec::new();
    let mut options = BTreeSet::new();
    let mut words = command.split_whitespace();
    while let Some(word) = words.next() {
        let name = word.split('=').next().unwrap_or_default();
        if PLACE_OPTIONS.contains(&name) {
            words.by_ref().take(usize::from(name == word)).for_each(drop);
        } else if word.starts_with('-') && word != "-" {
            options.insert(name.to_owned());
        } else if options.is_empty()
            && path.len() < 3
            && !path.iter().any(|it| WITHOUT_SUBCOMMANDS.contains(it))
        {
            path.push(word);
        }
    }
    (path.join(" "), options)
}
