//! The host of a world's clients. It forms the regions, and runs the load, the operator and the
//! checks of the world's theme.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt as _;
use parking_lot::Mutex;
use pi_chaos::check::{Rule, Violation};
use pi_chaos::load::{Load, Shape};
use pi_chaos::record::Recorder;
use pi_client::Client;
use rand::RngExt as _;
use tokio::time::{sleep, timeout};

use super::{GATEWAY, Plan, Site, World, cancel, region_names, remembered};
use crate::damage::Damage;
use crate::hosts::{self, Machine};
use crate::kubelet::Kubelet;
use crate::network::machine;
use crate::operator::{self, Operator};
use crate::pods::Pods;
use crate::service;
use crate::theme::Theme;

const CLIENTS: Ipv4Addr = Ipv4Addr::new(127, 0, 8, 1);

/// The progress of a run, shared by the clients and the main loop.
#[derive(Default)]
pub(super) struct Progress {
    /// Whether the regions are formed.
    pub is_ready: AtomicBool,
    /// The condition of the first region when its last lasting fault has begun.
    pub damage: OnceLock<Damage>,
    /// The ids of nodes that a check wants stopped until the lasting faults end.
    pub to_stop: Mutex<Vec<u64>>,
    /// Whether lasting faults may end.
    pub is_checked: AtomicBool,
    /// Whether all faults have ended.
    pub is_healed: AtomicBool,
    /// The violations that the clients found.
    pub found: Mutex<Vec<Violation>>,
}

impl Progress {
    fn report(&self, found: impl IntoIterator<Item = (Rule, String)>) {
        self.found.lock().extend(found.into_iter().map(|(rule, text)| Violation::of_region(rule, 0, text)));
    }

    /// Checks the region's service once all lasting faults have begun, and then lets them end.
    async fn check_service(&self, tenant: &Client, operator: &Client) {
        until(|| self.damage.get().is_some()).await;
        if let Some(damage) = self.damage.get() {
            let stop = |nodes: &[u64]| self.to_stop.lock().extend(nodes);
            self.report(service::check(tenant, operator, damage, stop).await);
        }
        self.is_checked.store(true, Ordering::Relaxed);
    }
}

struct Clients {
    seed: u64,
    theme: Theme,
    fault_time: Duration,
    shape: Shape,
    /// The machines with which each region is formed.
    regions: Vec<Vec<Machine>>,
    kubelets: Vec<Arc<Kubelet>>,
    orders: Arc<Operator>,
    recorder: Arc<Recorder>,
    progress: Arc<Progress>,
}

impl World<'_> {
    pub(super) fn add_clients(&mut self, plan: &Plan, recorder: Arc<Recorder>, progress: Arc<Progress>) {
        // Requests cost most of a world's CPU time, so a longer world has longer pauses.
        let pause = Duration::from_millis(self.rng.random_range(20..120));
        let shape = match self.theme {
            Theme::Busy => Shape { tenants: 1, clients: 3, pause },
            Theme::Brief | Theme::Resized => Shape { tenants: 1, clients: 4, pause: pause * 3 },
            Theme::Restored => Shape { tenants: 1, clients: 2, pause: pause * 4 },
            Theme::Lasting | Theme::Pods => Shape { tenants: 1, clients: 2, pause: pause * 16 },
        };

        let first = |sites: &Vec<Site>| sites[..self.nodes].iter().map(|site| site.machine.clone()).collect();
        let clients = Clients {
            seed: plan.seed,
            theme: self.theme,
            fault_time: self.theme.fault_time(plan.time),
            shape,
            regions: self.sites.iter().map(first).collect(),
            kubelets: self.kubelets.clone(),
            orders: Arc::clone(&self.orders),
            recorder,
            progress,
        };
        self.sim.client(machine(CLIENTS), async move { Ok(clients.run().await?) });
    }
}

impl Clients {
    async fn run(&self) -> Result<()> {
        for nodes in &self.regions {
            let first = operator::client(&nodes[0].client_address(), &nodes[0].region)?;
            operator::bootstrap(&first, nodes).await;
        }

        let (gateway, region) = (hosts::gateway_address(GATEWAY), &self.regions[0][0].region);
        let tenant = operator::client_as(&format!("insecure:{}", service::TENANT), &gateway, region)?;
        let is_healed = || self.progress.is_healed.load(Ordering::Relaxed);
        match self.theme {
            Theme::Brief | Theme::Busy | Theme::Resized => {
                let machines = self.regions.concat();
                let others = async {
                    tokio::select! {
                        biased;
                        ended = cancel::run(&machines, self.shape.pause * 4) => ended,
                        // New members get what the region remembers from a snapshot.
                        ended = remembered::run(&gateway, region, self.shape.pause * 4),
                            if self.theme == Theme::Resized => ended,
                    }
                };
                let others = async { timeout(self.fault_time, others).await };
                if let Ok(Err(error)) = self.with_faults_and_load(others).await {
                    return Err(error);
                }
            }
            Theme::Pods => {
                let pods = Pods::prepare(self.kubelets.clone(), &gateway, region).await?;
                let (found, ()) =
                    tokio::join!(pods.run(is_healed), self.with_faults_and_load(sleep(self.fault_time)));
                self.progress.report(found);
            }
            Theme::Lasting => {
                service::prepare(&tenant).await?;
                let operator = operator::client(&gateway, region)?;
                self.with_faults_and_load(self.progress.check_service(&tenant, &operator)).await;
            }
            Theme::Restored => {
                service::prepare(&tenant).await?;
                self.with_faults_and_load(until(is_healed)).await;
            }
        }

        until(|| is_healed() && self.orders.is_idle()).await;
        Ok(())
    }

    /// Lets the faults begin, and runs the load of secrets until `work` is done.
    async fn with_faults_and_load<T>(&self, work: impl Future<Output = T>) -> T {
        let gateway = hosts::gateway_address(GATEWAY);
        self.progress.is_ready.store(true, Ordering::Relaxed);
        tokio::spawn(Arc::clone(&self.orders).work(gateway.clone()));
        // A restore happens after this step, and the load must see only the new group.
        sleep(2 * self.theme.tick()).await;

        let load = start_load(&gateway, self.theme, Arc::clone(&self.recorder), self.seed, self.shape);
        let result = work.await;
        let stuck = load.stop().await;
        self.progress.report(stuck.iter().map(|why| (Rule::NotServing, format!("{why:#}"))));
        result
    }
}

fn start_load(gateway: &str, theme: Theme, recorder: Arc<Recorder>, seed: u64, shape: Shape) -> Load {
    let gateway = gateway.to_owned();
    let connect = move |tenant: String, region: String| {
        let gateway = gateway.clone();
        async move { operator::client_as(&format!("insecure:{tenant}"), &gateway, &region.parse()?) }.boxed()
    };
    Load::start(Box::new(connect), region_names(theme), recorder, seed, shape)
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(Duration::from_millis(20)).await;
    }
}
