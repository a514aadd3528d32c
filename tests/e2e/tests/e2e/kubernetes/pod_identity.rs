//! A real kubelet passes each pod's token, and Pi answers from that pod's namespace alone. A
//! second provider adds the logins of a shared namespace.

use std::os::unix::fs::symlink;

use pi_e2e::command::execute;
use pi_e2e::files::write_in;
use pi_e2e::tokens::{Job, cluster_with, trail};
use pi_e2e::{ControlPlane, CredentialProvider, Exit, KubeNode, Pi, Registry, US, eventually, in_sandbox};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_pulls_only_with_the_secrets_of_its_own_namespace_and_the_shared_one() {
    in_sandbox(async |sandbox| {
        let (kubernetes, dir) = (ControlPlane::start(&[]).await.unwrap(), tempfile::tempdir().unwrap());
        for namespace in ["dev", "other"] {
            kubernetes.create_namespace(namespace, &[]).await.unwrap();
        }
        let write = |name: &str, text: &str| write_in(dir.path(), name, text);

        // The API server shows its keys only to its own accounts.
        let reader = write("reader", &kubernetes.token("default", "default", &[], 3_600).await.unwrap());
        let (url, ca) = (kubernetes.url(), kubernetes.ca());
        let issuer =
            format!(r#"{{name="k8s", kind="kubernetes", url="{url}", ca={ca:?}, token_file={reader:?}}}"#);
        let cluster = cluster_with("pod-identity", &[issuer]).await;

        let registry = Registry::start(&[("bob", "right")]).await.unwrap();
        registry.push("app", "1", 1000).await.unwrap();
        let admin = Pi::of(&cluster, "acme").await.unwrap();
        let login =
            format!("--docker-server={} --docker-username=bob --docker-password=right", registry.address());
        admin.line(&format!("secret create regcred -n dev {login}"), Exit::Success).await;
        let pods = Job::create(&cluster, "pods", "--role pull --issuer k8s --namespace-from-token").await;

        // Both registries have a shared login, but only `base` accepts it.
        let base = Registry::start(&[("all", "shared")]).await.unwrap();
        base.push("base", "1", 1000).await.unwrap();
        for (name, address) in [("base", base.address()), ("refused", registry.address())] {
            let login = format!("--docker-server={address} --docker-username=all --docker-password=shared");
            admin.line(&format!("secret create {name} -n shared {login}"), Exit::Success).await;
        }
        let key = dir.path().join("shared.yaml").display().to_string();
        let create = format!("credential create nodes --tenant acme --role pull --namespaces shared -r {US}");
        Pi::configured(cluster.dir()).line(&format!("{create} --output {key}"), Exit::Success).await;

        let file = pods.file.to_str().unwrap();
        let rbac =
            write("rbac.yaml", &admin.ok(&["integrate", "kubelet", "--pods", file, "--rbac"]).await.out);
        kubernetes.kubectl(&["apply", "-f", &rbac]).await.unwrap().succeeded();
        let printed = admin.ok(&["integrate", "kubelet", "--pods", file, "--shared", &key]).await.out;
        let config =
            write("provider.yaml", &printed.replace("/etc/pi/config", file).replace("/etc/pi/shared", &key));
        let programs = pi_dev::bin_dir().unwrap();
        for name in ["pi-credential-provider", "pi-credential-provider-shared"] {
            symlink(programs.join("pi-credential-provider"), dir.path().join(name)).unwrap();
        }
        let provider = CredentialProvider { config: config.into(), bin_dir: dir.path().to_owned() };
        let node = KubeNode::start(sandbox, &kubernetes, Some(&provider)).await.unwrap();
        node.containerd().trust(&registry).unwrap();
        node.containerd().trust(&base).unwrap();

        let image = registry.reference("app", "1");
        kubernetes.post("/api/v1/namespaces/dev/pods", &KubeNode::pod("web", &image)).await.unwrap();
        let pulled = || async { node.containerd().images().ok()?.contains(&image).then_some(()) };
        assert!(eventually("the pod in dev pulls", pulled).await.is_ok(), "{}", node.log());
        let record = trail(&cluster)
            .lines()
            .find(|it| it.contains("access_image") && it.contains("serviceaccount"))
            .unwrap()
            .to_owned();
        assert!(
            record.contains(r#""pod":"web""#) && record.contains("system:serviceaccount:dev:default"),
            "{record}"
        );

        kubernetes.post("/api/v1/namespaces/other/pods", &KubeNode::pod("web", &image)).await.unwrap();
        let refused = || async {
            let pod = kubernetes.get("/api/v1/namespaces/other/pods/web").await.ok()??;
            let reason =
                pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].as_str()?.to_owned();
            ["ErrImagePull", "ImagePullBackOff"].contains(&reason.as_str()).then_some(())
        };
        assert!(eventually("the pod in other cannot pull", refused).await.is_ok(), "{}", node.log());

        let image = base.reference("base", "1");
        kubernetes.post("/api/v1/namespaces/other/pods", &KubeNode::pod("base", &image)).await.unwrap();
        let pulled = || async { node.containerd().images().ok()?.contains(&image).then_some(()) };
        assert!(
            eventually("the pod in other pulls with the shared login", pulled).await.is_ok(),
            "{}",
            node.log()
        );

        // A pod that gets a token by itself cannot ask for another namespace either.
        let token = kubernetes.token("other", "default", &[&pods.audience], 600).await.unwrap();
        let mut helper = std::process::Command::new("/bin/sh");
        helper
            .args(["-c", "echo $0 | docker-credential-pi get --namespace dev", registry.address()])
            .env_clear();
        helper.env("PATH", &programs).env("PI_CONFIG", file).env("PI_TOKEN_FILE", write("token", &token));
        let denied = execute(&mut helper).err;
        assert!(
            denied.contains("cannot use namespace dev") && denied.contains("limited to other"),
            "{denied}"
        );
    })
    .await;
}
