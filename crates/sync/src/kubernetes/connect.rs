//! Builds a Kubernetes client from a kubeconfig or a pod's service account.
//!
//! **Invariant:** payloads are sent only over verified TLS or to a loopback address.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::USER_AGENT;
use http::{HeaderValue, Response, Uri};
use kube::client::{AuthError, ClientBuilder, DynBody, RustlsTlsError};
use kube::config::{AuthInfo, Cluster, ExecConfig, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use pi_net::pem;
use pi_runtime::proxy::{self, Protocol, Proxy};
use pi_runtime::{causes, errln, files, host};
use pi_types::terminal::shell_path;
use pi_types::text::paste_hint;
use tower::util::MapResponseLayer;

use super::{Pause, REQUEST_TIMEOUT, listed};
use crate::Error;

const AGENT: HeaderValue = HeaderValue::from_static(concat!("pi-sync/", env!("CARGO_PKG_VERSION")));

pub(super) struct Connection {
    pub client: Client,
    /// The API server and its proxy, for messages.
    pub server: String,
}

/// Where the address and the credential come from.
#[derive(Clone)]
pub(super) struct Origin {
    /// `None` for the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    pub proxies: proxy::Rules,
    /// Each client that is built records here the `Retry-After` headers that it receives.
    pub pause: Pause,
}

impl Origin {
    /// Reads the files and runs the credential plugin, which may take long, on another thread.
    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        let origin = self.clone();
        let connected = pi_runtime::tasks::on_thread(move || origin.connect_blocking()).await;
        connected.map_err(|cause| Error::Setup(format!("cannot load the Kubernetes credential: {cause}")))?
    }

    fn connect_blocking(&self) -> Result<Connection, Error> {
        let (mut config, proxy) = match &self.kubeconfig {
            Some(path) => read_kubeconfig(path, &self.proxies).map_err(Error::Setup)?,
            None => (in_pod()?, None),
        };
        check_security(&config, proxy.as_ref()).map_err(Error::Setup)?;

        let mut server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        if let Some(proxy) = &proxy {
            config.proxy_url = Some(proxy_url(proxy).map_err(Error::Setup)?);
            server = format!("{server} through the proxy {proxy}");
        }
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        config.headers.push((USER_AGENT, AGENT));
        // No retries in the client: the controller retries, and plans from the current state.
        config.default_retry = false;

        let plugin = config.auth_info.exec.clone();
        let client = if self.kubeconfig.is_some() && listed::has_own_certificate(&config) {
            listed::client(&config, proxy.as_ref(), self.pause.clone())
        } else {
            usual_client(config, self.pause.clone())
        };
        let cause = match (client, plugin) {
            (Ok(client), _) => return Ok(Connection { client, server }),
            (Err(kube::Error::Auth(AuthError::AuthExecStart(cause))), Some(plugin)) => {
                cannot_start(&plugin, &cause)
            }
            (Err(cause), _) => describe(&cause),
        };
        Err(Error::Setup(format!("cannot use the credential for {server}: {cause}")))
    }
}

/// Names the program of a credential plugin, but not its arguments, which can contain a token.
fn cannot_start(plugin: &ExecConfig, cause: &std::io::Error) -> String {
    let program = plugin.command.as_deref().unwrap_or_default();
    let hint = plugin.install_hint.as_deref().map(str::trim).filter(|hint| !hint.is_empty());
    format!(
        "cannot run the credential plugin {program}: {}. {}",
        pi_client::plain(cause),
        hint.unwrap_or("Install it, or correct `exec.command` in the kubeconfig")
    )
}

fn usual_client(config: Config, pause: Pause) -> kube::Result<Client> {
    let layer = MapResponseLayer::new(move |response: Response<Box<DynBody>>| {
        pause.note(&response);
        response
    });
    Ok(ClientBuilder::try_from(config)?.with_layer(&layer).build())
}

fn in_pod() -> Result<Config, Error> {
    Config::incluster().map_err(|cause| {
        Error::Usage(format!(
            "no Kubernetes cluster specified. Use --kubeconfig FILE, or run `pi sync` in a pod with a \
             service account. Cannot load the in-cluster configuration: {cause}"
        ))
    })
}

/// Reads the current context. `kube`'s loader has no size limit, and refuses values of `NO_PROXY`
/// that kubectl accepts.
fn read_kubeconfig(path: &Path, proxies: &proxy::Rules) -> Result<(Config, Option<Proxy>), String> {
    let text = files::read_text(path)
        .map_err(|cause| format!("error reading {}: {}", path.display(), pi_client::plain(&cause)))?;
    parse_kubeconfig(path, &text, proxies).map_err(|cause| cause + &paste_hint(&text))
}

fn parse_kubeconfig(
    path: &Path,
    text: &str,
    proxies: &proxy::Rules,
) -> Result<(Config, Option<Proxy>), String> {
    let shown = path.display();
    let file = Kubeconfig::from_yaml(text).map_err(|cause| unreadable(path, &cause))?;
    let Some(current) = file.current_context.filter(|name| !name.is_empty()) else {
        return Err(format!(
            "{shown} has no current context. To choose one: `kubectl config use-context NAME --kubeconfig {}`",
            shell_path(path)
        ));
    };
    let context =
        file.contexts.into_iter().find(|entry| entry.name == current).and_then(|entry| entry.context);
    let context = context.ok_or_else(|| format!("{shown} has no context {current:?}"))?;
    let cluster =
        file.clusters.into_iter().find(|entry| entry.name == context.cluster).and_then(|entry| entry.cluster);
    let mut cluster = cluster.ok_or_else(|| format!("{shown} has no cluster {:?}", context.cluster))?;
    let user = file.auth_infos.into_iter().find(|entry| Some(&entry.name) == context.user.as_ref());
    let user = user.and_then(|user| user.auth_info);
    // If a field's indentation has a non-breaking space, `kube` takes the space as part of the
    // field's name, and ignores the field. The user's credential would be missing without an error.
    if user.is_none() && context.user.is_some() && !paste_hint(text).is_empty() {
        return Err(format!("{shown} has no credential for context {current:?}"));
    }
    let mut user = user.unwrap_or_default();
    locate_files(path, &mut cluster, &mut user)?;
    if user.token.is_none() {
        user.token = user.token_file.as_deref().and_then(trimmed_token).map(Into::into);
    }

    let url = cluster.server.as_deref().and_then(|server| server.parse::<Uri>().ok());
    let url = url.ok_or_else(|| format!("{shown}: cluster {:?} has no valid server URL", context.cluster))?;
    let proxy = match cluster.proxy_url.as_deref().filter(|url| !url.is_empty()) {
        Some(text) => Some(text.parse().map_err(|cause| format!("{shown}: proxy-url: {cause}"))?),
        None => {
            let scheme = url.scheme_str().unwrap_or_default();
            let host = url.host().unwrap_or_default();
            proxies.choose(scheme, host, url.port_u16()).map(|chosen| chosen.proxy.clone())
        }
    };

    let mut config = Config::new(url);
    config.root_cert = authority(&cluster).map_err(|cause| format!("{shown}: {cause}"))?;
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    config.auth_info = user;
    if let Some(plugin) = config.auth_info.exec.as_mut().filter(|plugin| plugin.provide_cluster_info) {
        plugin.cluster = Some((&cluster).try_into().map_err(|cause| unreadable(path, &cause))?);
    }
    Ok((config, proxy))
}

/// Resolves relative paths from the kubeconfig's directory, as kubectl does. Also checks the sizes
/// of the files, because `kube` reads them whole.
fn locate_files(kubeconfig: &Path, cluster: &mut Cluster, user: &mut AuthInfo) -> Result<(), String> {
    let dir = kubeconfig.parent().unwrap_or(Path::new(""));
    let locate = |name: &mut String| *name = dir.join(&*name).to_string_lossy().into_owned();

    let names = [
        &mut cluster.certificate_authority,
        &mut user.client_certificate,
        &mut user.client_key,
        &mut user.token_file,
    ];
    for name in names.into_iter().flatten().filter(|name| !name.is_empty()) {
        locate(name);
        files::check_size(Path::new(name), files::WHOLE_BYTES_MAX)
            .map_err(|cause| format!("error reading {name}: {cause}"))?;
    }

    // A program without a slash is searched in `PATH`.
    let program = user.exec.as_mut().and_then(|plugin| plugin.command.as_mut());
    if let Some(program) = program.filter(|program| program.contains('/')) {
        locate(program);
    }
    Ok(())
}

/// The token in a file, if it has white space around it. kubectl ignores that space, but `kube`
/// would put it into the header. The sync reads such a file again when Kubernetes refuses the
/// token. `kube` handles all other files, and reports their errors.
fn trimmed_token(path: &str) -> Option<String> {
    // A pipe can be read only once.
    let path = Some(Path::new(path)).filter(|path| path.is_file())?;
    let text = files::read_text(path).ok()?;

    let token = text.trim();
    (token.len() < text.len()).then(|| token.to_owned())
}

/// The cluster's CA certificates. `None` selects those of the system.
fn authority(cluster: &Cluster) -> Result<Option<Vec<Vec<u8>>>, String> {
    let data = cluster.certificate_authority_data.as_deref().filter(|data| !data.is_empty());
    let file = cluster.certificate_authority.as_deref().filter(|path| !path.is_empty());
    let pem = match (data, file) {
        (Some(data), _) => STANDARD
            .decode(data.split_whitespace().collect::<String>())
            .map_err(|_| "certificate-authority-data is not valid base64")?,
        (None, Some(file)) => files::read(Path::new(file))
            .map_err(|cause| {
                format!("cannot read certificate-authority {file}: {}", pi_client::plain(&cause))
            })?
            .to_vec(),
        (None, None) => return Ok(None),
    };

    let path = Path::new(file.filter(|_| data.is_none()).unwrap_or("certificate-authority-data"));
    let certificates = pem::certificates(path, &pem).map_err(|error| error.to_string())?;
    if let Some(warning) = certificates.skipped {
        errln!("warning: {warning}");
    }
    Ok(Some(certificates.all.iter().map(|der| der.to_vec()).collect()))
}

fn unreadable(path: &Path, cause: &KubeconfigError) -> String {
    let path = path.display();
    match cause {
        // Omit the parser's message, which quotes the file and could reveal keys.
        KubeconfigError::Parse(error) => {
            let line = error.location().map(|at| format!(", line {}", at.line())).unwrap_or_default();
            format!(
                "{path}{line}: not a kubeconfig file. Expected `kind: Config` with clusters, contexts and \
                 users"
            )
        }
        other => format!("{path}: {other}"),
    }
}

fn proxy_url(proxy: &Proxy) -> Result<Uri, String> {
    if proxy.protocol() == Protocol::Socks5 {
        return Err(format!(
            "pi sync cannot use the SOCKS proxy {proxy}. Use an HTTP proxy, or set NO_PROXY"
        ));
    }
    proxy.expose_url().parse().map_err(|_| format!("invalid proxy address {proxy}"))
}

/// Rejects plaintext and unverified TLS, unless the server and any proxy are on loopback.
fn check_security(config: &Config, proxy: Option<&Proxy>) -> Result<(), String> {
    let is_loopback = |url: &Uri| url.host().is_some_and(host::is_loopback);
    let url = &config.cluster_url;
    if is_loopback(url)
        && proxy.is_none_or(|proxy| proxy.to_string().parse().is_ok_and(|url| is_loopback(&url)))
    {
        return Ok(());
    }

    if url.scheme_str() != Some("https") {
        return Err(format!(
            "refusing to send secrets to {url} without encryption. Use an https:// address in the kubeconfig"
        ));
    }
    if config.accept_invalid_certs {
        return Err(format!(
            "refusing to send secrets to {url} while insecure-skip-tls-verify is set. Set \
             certificate-authority in the kubeconfig instead"
        ));
    }
    Ok(())
}

/// The most specific cause of an error. Omits texts that quote a plugin's output or an answer.
pub(super) fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Auth(AuthError::AuthExecRun { cmd, out }) => {
            format!(
                "the credential plugin {cmd} failed ({}). Run the plugin manually to see its error",
                out.status
            )
        }
        kube::Error::Auth(AuthError::AuthExecParse(_)) => {
            "the credential plugin did not print a valid ExecCredential".to_owned()
        }
        kube::Error::Auth(cause) => cause.to_string(),
        kube::Error::SerdeError(_) => "the response is not the expected Kubernetes object".to_owned(),
        kube::Error::RustlsTls(RustlsTlsError::InvalidPrivateKey(rustls::Error::InvalidCertificate(_))) => {
            "the client certificate is not a valid X.509 version 3 certificate (MicroK8s issues version 1). \
             Replace the certificate, or use a token instead: `kubectl create token pi-sync -n pi-sync`"
                .to_owned()
        }
        other => causes::without_os_code(causes::chain(other).last().unwrap_or(other)),
    }
}

#[cfg(test)]
mod tests {
    use pi_test_support::certificates::Identity;
    use pi_test_support::http::{Answer, Server};
    use serde_json::json;

    use super::*;

    /// The proxy for a cluster with these fields and this `NO_PROXY`.
    fn proxy(cluster: &str, no_proxy: &str) -> Option<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!(
            "{{current-context: a, contexts: [{{name: a, context: {{cluster: a}}}}], \
             clusters: [{{name: a, cluster: {{server: 'https://api.invalid:6443', {cluster}}}}}]}}"
        );
        std::fs::write(file.path(), text).unwrap();
        let proxies = proxy::Rules::new(|name| match name {
            "HTTPS_PROXY" => Some("http://bob:hidden@variable.invalid:3128".to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        });
        read_kubeconfig(file.path(), &proxies).unwrap().1.map(|proxy| proxy.to_string())
    }

    #[tokio::test]
    async fn a_self_signed_certificate_in_the_kubeconfig_is_trusted_for_its_own_server_only() {
        let self_signed = || Identity::new("127.0.0.1", true);
        let own = self_signed();
        let address = Server::start_with(Some(&own), |_, request| Answer::body(&*request.text)).await.address;

        let send = async |trusted: &Identity| {
            let file = tempfile::NamedTempFile::new().unwrap();
            let text = format!(
                "{{current-context: a, contexts: [{{name: a, context: {{cluster: a, user: a}}}}], \
                 users: [{{name: a, user: {{token: t}}}}], clusters: [{{name: a, cluster: \
                 {{server: 'https://{address}/base', certificate-authority-data: '{}'}}}}]}}",
                STANDARD.encode(trusted.pem())
            );
            std::fs::write(file.path(), text).unwrap();
            let kubeconfig = Some(file.path().to_owned());
            let origin = Origin { kubeconfig, proxies: proxy::Rules::default(), pause: Pause::new() };
            let request = http::Request::post("/api").body(b"the body".to_vec()).unwrap();
            origin.connect().await.unwrap().client.request_text(request).await
        };

        let request = send(&own).await.unwrap();
        for expected in ["POST /base/api ", "authorization: Bearer t\r\n", "user-agent: pi-sync/", "the body"]
        {
            assert!(request.contains(expected), "{request}");
        }
        let refused = describe(&send(&self_signed()).await.unwrap_err());
        assert!(refused.contains("certificate"), "{refused}");
    }

    #[tokio::test]
    async fn white_space_around_the_token_of_a_file_is_ignored() {
        let own = Identity::new("127.0.0.1", true);
        let address = Server::start_with(Some(&own), |_, request| Answer::body(&*request.text)).await.address;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");

        let cluster = format!("{address}\n    certificate-authority-data: {}", STANDARD.encode(own.pem()));
        let text = KUBECONFIG.replace(", client-key: /key, exec: {command: bin/login}", "");
        std::fs::write(&path, text.replace("api.invalid", &cluster)).unwrap();
        let origin = Origin { kubeconfig: Some(path), proxies: proxy::Rules::default(), pause: Pause::new() };

        for (saved, token) in [("a", "a"), ("b\n", "b"), ("c\r\n", "c"), ("\n d \n\n", "d")] {
            std::fs::write(directory.path().join("token"), saved).unwrap();
            let request = http::Request::get("/api").body(Vec::new()).unwrap();
            let sent = origin.connect().await.unwrap().client.request_text(request).await.unwrap();
            assert!(sent.contains(&format!("authorization: Bearer {token}\r\n")), "{sent}");
        }
    }

    #[tokio::test]
    async fn a_missing_credential_plugin_is_named_with_its_hint_and_without_its_arguments() {
        _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let (path, program) = (directory.path().join("kubeconfig"), directory.path().join("login"));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("https://{}", listener.local_addr().unwrap());
        let ca = Identity::new("ca.invalid", false).pem();
        let cluster = json!({"server": server, "certificate-authority-data": STANDARD.encode(ca)});

        for (hint, advice) in [("Get the SDK", "Get the SDK"), ("", "Install it")] {
            let exec = json!({"command": program, "args": ["hidden"], "installHint": hint});
            let file = json!({
                "current-context": "a",
                "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
                "clusters": [{"name": "a", "cluster": cluster}],
                "users": [{"name": "a", "user": {"exec": exec}}],
            });
            std::fs::write(&path, file.to_string()).unwrap();
            let kubeconfig = Some(path.clone());
            let origin = Origin { kubeconfig, proxies: proxy::Rules::default(), pause: Pause::new() };

            let error = origin.connect().await.map(drop).unwrap_err().to_string();
            let expected = format!("plugin {}: no such file or directory. {advice}", program.display());
            assert!(error.contains(&expected) && !error.contains("hidden"), "{error}");
        }
    }

    const KUBECONFIG: &str = "current-context: a\ncontexts:\n- name: a\n  context: {cluster: a, user: a}\n\
        clusters:\n- name: a\n  cluster:\n    server: https://api.invalid\n\
        users:\n- name: a\n  user: {tokenFile: token, client-key: /key, exec: {command: bin/login}}\n";

    #[test]
    fn a_kubeconfig_names_files_from_its_own_directory_and_all_have_a_size_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let read = || read_kubeconfig(&path("config"), &proxy::Rules::default());
        std::fs::write(path("config"), KUBECONFIG).unwrap();

        let user = read().unwrap().0.auth_info;
        assert_eq!(user.token_file.as_deref(), path("token").to_str());
        assert_eq!(user.client_key.as_deref(), Some("/key"));
        assert_eq!(user.exec.unwrap().command.as_deref(), path("bin/login").to_str());

        for name in ["token", "config"] {
            std::fs::File::create(path(name)).unwrap().set_len(1 << 30).unwrap();
            let error = read().map(drop).unwrap_err();
            assert!(
                error.ends_with(&format!("{name}: the content exceeds the limit of 16777216 bytes")),
                "{error}"
            );
        }
    }

    #[test]
    fn the_error_for_a_pasted_kubeconfig_names_the_cause() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, cause) in [
            (format!("```yaml\n{KUBECONFIG}```\n"), "Line 1 is a Markdown code fence"),
            (KUBECONFIG.replace("    server", "\u{a0}   server"), "Line 8 contains a non-breaking space"),
            (KUBECONFIG.replace("  user: {", "\u{a0} user: {"), "Line 11 contains a non-breaking space"),
            (KUBECONFIG.replace("server: ", "server:\u{a0}"), "Line 8 contains a non-breaking space"),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let error = read_kubeconfig(file.path(), &proxy::Rules::default()).map(drop).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn the_proxy_is_chosen_as_by_kubectl() {
        assert_eq!(proxy("", "other.invalid").as_deref(), Some("http://variable.invalid:3128"));
        assert_eq!(proxy("", "a b,,api.invalid:6443,"), None);
        let own = proxy("proxy-url: 'http://own.invalid:8080'", "*");
        assert_eq!(own.as_deref(), Some("http://own.invalid:8080"));
    }
}
