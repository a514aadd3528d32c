//! `pi run`: creates the pod that `kubectl run` would create.
//!
//! Unlike `pi pod create`, it adds kubectl's label and defaults, and stores the trailing words as
//! the container's `args`.

use clap::Args;
use pi_client::Hidden;
use pi_types::pod::Manifest;
use serde_json::{Value, json};

use super::batch::Batch;
use super::pod::PodOptions;
use super::{locate, pod};
use crate::args::{ChangeOptions, DryRun, IgnoredInChanges};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::manifest::Header;
use crate::object::{self, Id, Kind};
use crate::runner::{Done, print_unsent};
use crate::session::{Region, Session};
use crate::{input, unsupported};

/// `pi run`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Name of the pod
    #[arg(value_name = "NAME", required = true)]
    words: Vec<String>,
    #[command(flatten)]
    pod: PodOptions,
    /// Annotation of the pod; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    annotations: Vec<String>,
    /// Restart policy to store: Always, OnFailure or Never
    #[arg(long, value_name = "POLICY", default_value = "Always", value_parser = ["Always", "OnFailure", "Never"])]
    restart: String,
    /// Port of the container
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Mark the container as privileged
    #[arg(long)]
    privileged: bool,
    /// Store ARGS as the container's command
    #[arg(long)]
    command: bool,
    /// JSON merge patch, such as `{"spec":{"imagePullSecrets":[{"name":"my-secret"}]}}`.
    /// A list in it replaces the whole list
    #[arg(long, value_name = "JSON")]
    overrides: Option<Hidden>,
    /// Omit the note that no container starts
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    change: ChangeOptions,
    /// Arguments of the container
    #[arg(last = true, value_name = "ARGS")]
    arguments: Vec<String>,
    #[command(flatten)]
    unlisted: Unlisted,
}

/// Options of `kubectl run` that the help omits.
#[derive(Debug, Args)]
struct Unlisted {
    /// Not supported
    #[arg(long, hide = true)]
    rm: bool,
    /// Not supported
    #[arg(long, hide = true)]
    attach: bool,
    /// Not supported
    #[arg(short = 'i', long, hide = true)]
    stdin: bool,
    /// Not supported
    #[arg(short = 't', long, hide = true)]
    tty: bool,
    /// Only "merge" is supported
    #[arg(long, hide = true, value_name = "TYPE", value_parser = ["merge"])]
    override_type: Option<String>,
    /// Ignored; accepted for kubectl compatibility. Only attaching would wait
    #[arg(long, hide = true, value_name = "TIME", alias = "timeout")]
    pod_running_timeout: Option<String>,
    #[command(flatten)]
    ignored: IgnoredInChanges,
}

/// Creates the pod in each region, and does not wait for its pull.
pub(crate) async fn run(args: &RunArgs, cx: &Context) -> Result {
    let Unlisted { rm, attach, stdin, tty, .. } = args.unlisted;
    if rm || attach || stdin || tty {
        return Err(Failure::usage(format!(
            "--rm, --attach, -i and -t are not supported: {}",
            unsupported::CONTAINERS
        ))
        .advise("To wait for it: `pi wait pod/NAME --for=condition=ImagesPulled`"));
    }

    let manifest = manifest_of(args)?;
    if let Some(mistake) = manifest.mistakes().first() {
        return Err(Failure::usage(format!("invalid --overrides: {mistake}")));
    }
    manifest.warnings().iter().for_each(|warning| cx.warn(warning));
    let header = Header {
        place: "--overrides".to_owned(),
        kind: Kind::Pod,
        name: manifest.name().to_string(),
        namespace: manifest.namespace().cloned(),
        region: None,
        revision: None,
    };

    let format = args.change.output.format;
    if cx.dry_run == DryRun::Client {
        let mut object =
            object::pod::unsent(&manifest, locate::namespace(&header, cx)?, input::explicit_region(cx))?;
        object.value["status"] = json!({});
        return print_unsent([Done::new(object, "created")], format, cx);
    }

    let mut session = Session::open(cx).await?;
    if args.words.len() > 1 {
        // A container's arguments may be secret, also without a `--` before them.
        session.cx.typed = cx.typed.hidden().into();
    }

    let id = locate::locate_change(&header, &session)?;
    let create = async |region: Region<'_>| {
        let done = pod::send(region, &id, &manifest, &Batch::default()).await?;
        Ok(Done { note: (!args.quiet && !cx.dry_run.is_set()).then(|| note(region, &id)), ..done })
    };
    session.change_once(format, create).await.outcome()
}

fn note(region: Region<'_>, Id { namespace, name, .. }: &Id) -> String {
    format!(
        "Pi pulls the image, but starts no container. To wait for the pull: `pi wait pod/{name} \
         --for=condition=ImagesPulled -n {namespace} -r {region}`"
    )
}

fn manifest_of(args: &RunArgs) -> Result<Manifest> {
    // As in kubectl, the container's arguments need no `--` before them.
    let (name, arguments) = args.words.split_first().expect("clap requires a name");
    let arguments = [arguments, &args.arguments].concat();
    let mut manifest = pod::manifest_of(name, &args.pod, &[])?;

    let metadata = &mut manifest["metadata"];
    if args.pod.labels.iter().all(String::is_empty) {
        metadata["labels"] = json!({"run": name});
    }
    if let Some(annotations) = input::pairs(&args.annotations, "annotation")? {
        metadata["annotations"] = json!(annotations);
    }

    let spec = &mut manifest["spec"];
    spec["restartPolicy"] = json!(args.restart);
    spec["dnsPolicy"] = json!("ClusterFirst");

    let container = &mut spec["containers"][0];
    if !arguments.is_empty() {
        container[if args.command { "command" } else { "args" }] = json!(arguments);
    }
    if let Some(port) = args.port {
        container["ports"] = json!([{"containerPort": port}]);
    }
    container["resources"] = json!({});
    if args.privileged {
        container["securityContext"] = json!({"privileged": true});
    }

    if let Some(overrides) = args.overrides.as_ref().map(Hidden::expose).filter(|text| !text.is_empty()) {
        json_patch::merge(&mut manifest, &patch(overrides)?);

        // Without the policy Always, a cached image hides a wrong password.
        if let Some(policy) = &args.pod.image_pull_policy
            && manifest["spec"]["containers"][0]["imagePullPolicy"] != json!(policy)
        {
            return Err(Failure::usage(
                "--overrides replaces the containers, and so cancels --image-pull-policy",
            )
            .advise("Remove that option, and set imagePullPolicy in --overrides"));
        }
    }
    pod::validated(&manifest)
}

/// Parses `--overrides`. The error does not quote it, because it may hold a container's variables.
fn patch(text: &str) -> Result<Value> {
    const EXAMPLE: &str = r#"{"spec":{"imagePullSecrets":[{"name":"regcred"}]}}"#;
    let cause = match serde_json::from_str(text) {
        Ok(patch @ Value::Object(_)) => return Ok(patch),
        Ok(_) => "not an object".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::usage(format!("invalid --overrides: {cause}. Expected a JSON object, such as '{EXAMPLE}'")))
}
