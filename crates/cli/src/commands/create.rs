//! `pi secret create` and `pi create secret …`: create a secret from command-line options.

use pi_client::secrets::{CreateRequest, CreateResponse};
use pi_client::{Client, reason};
use pi_types::limits::PAYLOAD_BYTES_MAX;
use pi_types::terminal::shell_word;
use pi_types::{PAYLOAD_KEY, RegionName, SECRET_TYPE};

use super::input;
use super::precheck::Precheck;
use super::print::{self, Done};
use crate::args::{CreateSecretKind, CredentialArgs, DryRun, GenericArgs, GlobalArgs, SecretCreateArgs};
use crate::credential;
use crate::failure::{Failure, Result};
use crate::host::Host;
use crate::manifest::NewSecret;
use crate::object::{Id, Kind};
use crate::session::Session;

/// The error for unsupported secret types.
const ONLY_TYPE: &str = "only secrets of type kubernetes.io/dockerconfigjson are supported. Use `pi secret create NAME` with \
     --docker-server and --docker-username, or with --from-file";

/// Creates one secret in each region. `command` is the command's name in error messages.
pub(super) async fn run(
    args: &SecretCreateArgs,
    command: &str,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result {
    let name = input::only_secret(&args.names, command)?;
    let labels = input::metadata(&args.metadata.labels, "label")?;
    let annotations = input::metadata(&args.metadata.annotations, "annotation")?;
    let precheck = Precheck::new(&args.verify, global)?;
    if args.dry_run == DryRun::Client {
        let namespace = input::explicit_namespace(global)?;
        let prepared = credential::prepare(&args.credential, host).await?;
        prepared.warnings.iter().for_each(|warning| host.warn(warning));
        precheck.one(&prepared.payload, host).await?;
        let annotations = annotations.map(|given| input::without_credentials(given, &prepared.payload, host));
        let secret = NewSecret { name, labels, annotations, payload: prepared.payload };
        let object = secret.unsent(namespace, input::explicit_region(global));
        return print::unsent([Ok(object)], "created", args.output, host);
    }

    // Open the session first, so that configuration errors come before the password prompt.
    let session = Session::open(global, host).await?;
    super::slips::check_empty_options(global, &session, false, host)?;
    let payload = credential::prepare(&args.credential, host).await?.payload;
    precheck.one(&payload, host).await?;
    let annotations = annotations.map(|given| input::without_credentials(given, &payload, host));
    let secret = NewSecret { name, labels, annotations, payload };

    let id = session.id(Kind::Secret, secret.name.as_str());
    let Id { namespace, name, .. } = &id;
    let options = same_credential(&args.credential, host);
    let work = async |region: &RegionName| {
        let advice = format!(
            "To replace its payload: `pi secret update {name} {options} -n {namespace} -r {region}`. To keep its \
             other registries, add --merge"
        );
        let mut created = create(&session, region, &secret, args.dry_run).await;
        if let Ok(done) = &mut created
            && args.dry_run == DryRun::None
            && credential::looks_wrong(&secret.payload)
        {
            done.note = Some(format!(
                "to correct the login: `pi secret update {name} {options} -n {namespace} -r {region}`"
            ));
        }
        vec![created.map_err(|failure| if_exists(failure, region, &id, &advice))]
    };
    print::changes(&session, args.output, host, work).await
}

/// Replaces the region's advice for an existing secret, because the region does not know the user's
/// options. Returns other failures unchanged.
pub(super) fn if_exists(failure: Failure, region: &RegionName, id: &Id, advice: &str) -> Failure {
    let Id { namespace, name, .. } = id;
    if !failure.is(reason::SECRET_EXISTS) {
        return failure;
    }
    Failure::local(format!(
        "secret \"{name}\" already exists in region {region}, namespace {namespace}. {advice}"
    ))
}

/// The options that give an update the same credential. They always name the registry, or the
/// update would store this password for the secret's current one.
fn same_credential(args: &CredentialArgs, host: &Host) -> String {
    let option = |name: &str, value: &str| format!("--{name}={}", shell_word(value));
    if let Some(file) = &args.from_file {
        return option("from-file", file);
    }

    // An address with `@` may contain a password.
    let server =
        args.docker_server.as_deref().map(|server| if server.contains('@') { "SERVER" } else { server });
    let mut options = Vec::new();
    if args.from_docker_config {
        options.push("--from-docker-config".to_owned());
        options.extend(server.map(|server| option("docker-server", server)));
        return options.join(" ");
    }

    // Without a server, the user may have forgotten it. Docker Hub would replace the stored logins.
    options.push(option("docker-server", server.unwrap_or("SERVER")));
    options.extend(args.docker_username.as_deref().map(|user| option("docker-username", user)));
    if let Some(file) = &args.docker_password_file {
        options.push(option("docker-password-file", &file.to_string_lossy()));
    } else if args.docker_password_stdin || !host.interactive() {
        options.push("--docker-password-stdin".to_owned());
    }
    options.join(" ")
}

async fn create(session: &Session, region: &RegionName, secret: &NewSecret, dry_run: DryRun) -> Result<Done> {
    let id = session.id(Kind::Secret, secret.name.as_str());
    let created = send(session, region, &id, secret, dry_run).await?;
    let mut done =
        Done { warnings: created.warnings, ..Done::from_secret(created.secret, "created", dry_run)? };
    if dry_run == DryRun::Server {
        let bytes = secret.payload.len();
        let used = created.quota_used;
        let quota = created.quota_limit;
        done.note = Some(format!("{bytes}/{PAYLOAD_BYTES_MAX} bytes, {used}/{quota} secrets"));
        done.object = secret.unsent(Some(&id.namespace), None);
    } else if session.settings.request_id().is_some()
        && session
            .get_secret(region, &id, false)
            .await
            .is_err_and(|failure| failure.is(reason::SECRET_NOT_FOUND))
    {
        done.warnings.push(
            "no secret was created: an earlier request with the same request ID already created the secret, \
             which was later deleted"
                .to_owned(),
        );
    }
    Ok(done)
}

/// Sends the request that creates a secret.
pub(super) async fn send(
    session: &Session,
    region: &RegionName,
    id: &Id,
    secret: &NewSecret,
    dry_run: DryRun,
) -> Result<CreateResponse> {
    let request = CreateRequest {
        region: region.to_string(),
        namespace: id.namespace.clone(),
        name: id.name.clone(),
        r#type: SECRET_TYPE.to_owned(),
        labels: secret.labels.as_ref().map(|labels| labels.as_map().clone()).unwrap_or_default(),
        annotations: secret
            .annotations
            .as_ref()
            .map(|annotations| annotations.as_map().clone())
            .unwrap_or_default(),
        payload: secret.payload.expose().to_vec(),
        validate_only: dry_run == DryRun::Server,
    };

    session.change(region, session.completion(id, request.validate_only), Client::create, request).await
}

/// Runs `pi create secret TYPE …`.
pub(super) async fn run_kubectl(kind: CreateSecretKind, global: &GlobalArgs, host: &mut Host) -> Result {
    let (args, command) = match kind {
        CreateSecretKind::DockerRegistry(args) => (*args, "pi create secret docker-registry"),
        CreateSecretKind::Generic(args) => (from_generic(args)?, "pi create secret generic"),
        CreateSecretKind::Tls { .. } => return Err(Failure::usage(ONLY_TYPE)),
    };
    run(&args, command, global, host).await
}

/// Converts the options of `create secret generic`, which Kubernetes' documentation on private
/// registries uses, to those of `secret create`.
fn from_generic(mut args: GenericArgs) -> Result<SecretCreateArgs> {
    let option = format!("--from-file={PAYLOAD_KEY}=PATH");
    let files = args.from_file.len();
    if args.secret_type.is_none() && files > 0 {
        return Err(Failure::usage(format!(
            "--type is required. The only supported value is --type={SECRET_TYPE}"
        )));
    }

    if args.secret_type.as_deref() != Some(SECRET_TYPE) {
        return Err(Failure::usage(ONLY_TYPE));
    }
    if !args.from_literal.is_empty() {
        return Err(Failure::usage(format!(
            "--from-literal is not supported, because it exposes passwords in the process list. Use {option}"
        )));
    }

    if files != 1 {
        return Err(Failure::usage(format!(
            "specify {option} exactly once (got {files}), because a secret holds exactly one file"
        )));
    }

    let credential = CredentialArgs { from_file: args.from_file.pop(), ..CredentialArgs::default() };
    let names = args.names;
    let dry_run = args.change.dry_run;
    let output = args.change.output;
    Ok(SecretCreateArgs {
        names,
        credential,
        dry_run,
        output,
        verify: args.verify,
        ..SecretCreateArgs::default()
    })
}
