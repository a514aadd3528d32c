//! The Job `pi-rollout`. The test takes the place of the StatefulSets' controller too.

use pi_e2e::{US, in_sandbox};
use serde_json::json;

use super::site::{Kubernetes, PODS, Site};

impl Site<'_> {
    /// Gives a node a pod that runs its server from the latest template.
    async fn run_updated_pod(&self, id: u64) {
        self.start_pod(id, "True").await;
        let pod = format!("{PODS}/pi-node-{id}-0");
        let server = json!({"name": "node", "image": self.image, "state": {"running": {}}});
        let status = json!({"status": {"containerStatuses": [server]}});
        self.kube.patch(&format!("{pod}/status"), &status).await.unwrap();
    }

    /// Marks the StatefulSet's template as the latest one. Its present pod is then outdated.
    async fn observe_template(&self, id: u64) {
        let set = format!("/apis/apps/v1/namespaces/pi/statefulsets/pi-node-{id}");
        let generation = self.kube.get(&set).await.unwrap().unwrap()["metadata"]["generation"].take();
        let status = json!({"status": {"observedGeneration": generation, "updateRevision": "latest"}});
        self.kube.patch(&format!("{set}/status"), &status).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rollout_finishes_after_several_new_pods_were_held() {
    in_sandbox(async |sandbox| {
        let kubernetes = Kubernetes::start(sandbox).await;
        let mut site = Site::new(&kubernetes).await;
        site.generate(&[1, 2, 3, 4, 5], &[], "").await;
        site.apply("nodes.yaml", "4,5").await;
        site.start_pod(4, "True").await;
        site.start_pod(5, "True").await;

        site.apply("nodes.yaml", "").await;
        for id in 1..=5 {
            site.observe_template(id).await;
        }
        for id in 1..=3 {
            site.run_updated_pod(id).await;
        }

        let command = site.command_of(&site.apply("rollout.yaml", "").await).await;
        site.region.ok(&format!("{command} >job.log 2>&1 &")).await;

        // The Job finds the leader while the first restarted pod does not run yet.
        site.region.await_printed("cat job.log", "pi-node-4-0 does not run its node, so node 5").await;
        site.region.roll_out_and_hold(US, Some(5)).await;
        site.run_updated_pod(4).await;

        site.region.await_printed("cat job.log", "node/5 restarts").await;
        site.region.roll_out(US).await;
        site.run_updated_pod(5).await;
        for step in ["node/4 added", "node/5 added", "region/us-central1 is rolled out"] {
            site.region.await_printed("cat job.log", step).await;
        }
    })
    .await;
}
