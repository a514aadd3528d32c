//! Evaluates the dashboard and alerts in `deploy/prometheus` with a real Prometheus and cluster.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pi_client::{CallOptions, Client, secrets};
use pi_dev::{Process, Role, Spec};
use pi_e2e::command::{program, succeed};
use pi_e2e::files::{read, root};
use pi_e2e::kubelet::Fixture;
use pi_e2e::{Exit, Prometheus, Series, TestCluster, US, eventually, one_region, payload, request};
use serde_json::{Value, json};

/// Values for Grafana's variables. The rate interval is longer than the test.
const VARIABLES: [(&str, &str); 2] = [("$__rate_interval", "5m"), ("$region", ".*")];
/// Alerts whose condition may hold on a healthy test cluster, each with the reason.
const MAY_HOLD: [(&str, &str); 7] = [
    ("PiRegionLeaderUnsteady", "other tests can starve a leader of CPU"),
    ("PiRegionDiskFills", "a trend over seconds means nothing, and it must last an hour"),
    ("PiRegionDiskSlow", "other tests are at this disk, and it must last ten minutes"),
    ("PiRegionSyncsSlow", "other tests are at this disk"),
    ("PiRegionDiskStalls", "other tests are at this disk"),
    ("PiRegionLinkSlow", "other tests can delay a node's answers"),
    ("PiRegionNodeStarved", "other tests can starve a node of CPU"),
];
/// Alerts that must fire when a region loses its majority.
const PROVOKED: [&str; 6] = [
    "PiProcessDown",
    "PiRegionWithoutLeader",
    "PiRegionNodeMissing",
    "PiGatewayRegionAway",
    "PiRequestsFail",
    "PiKubeletIdle",
];

/// Shortens periodic work so that it happens during the test.
fn short_intervals(spec: &mut Spec) {
    for (key, value) in [("seal.poll_ms", "500"), ("limits.machine_grace_ms", "4000")] {
        spec.region_settings.push((key.to_owned(), value.to_owned()));
    }
}

/// The title, expression and legend of every panel query.
fn panels() -> Vec<(String, String, String)> {
    let dashboard: Value = serde_json::from_str(&read("deploy/prometheus/dashboard.json")).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut panels = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let expression = text(&target["expr"]);
            let expression =
                VARIABLES.iter().fold(expression, |text, (name, value)| text.replace(name, value));
            panels.push((text(&panel["title"]), expression, text(&target["legendFormat"])));
        }
    }
    panels
}

/// The query of a panel that has only one.
fn query_of(title: &str) -> String {
    panels().into_iter().find(|(it, ..)| it == title).unwrap().1
}

/// Sends one valid and one invalid request.
async fn send_requests(client: &Client) {
    for name in ["used", "Not A Name"] {
        let request = request::create(name, payload("x"));
        // Any outcome produces metrics.
        _ = client.create(request, CallOptions::default()).await;
    }
}

/// Whether a series has every `{{label}}` of a legend.
fn has_labels(series: &Series, legend: &str) -> bool {
    legend
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split_once("}}"))
        .all(|(name, _)| series.labels[name].is_string())
}

/// The metric selectors in an expression, including their label matchers.
fn selectors(expression: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let starts = expression.match_indices("pi_").chain(expression.match_indices("up{")).map(|(at, _)| at);
    let starts = starts.filter(|at| !expression[..*at].ends_with(is_word));
    let ends = |from: &str| {
        let name = from.find(|c| !is_word(c)).unwrap_or(from.len());
        if from[name..].starts_with('{') { from.find('}').unwrap() + 1 } else { name }
    };
    starts.map(|at| &expression[at..at + ends(&expression[at..])]).collect()
}

/// Makes an authority and the certificates for monitoring in `dir`, as the guide does.
fn make_certificates(dir: &Path) {
    for line in [
        "cert ca --cluster pi --dir .",
        "cert monitor --name m1 --ca . --out .",
        "cert scraper --name prometheus --ca . --out .",
    ] {
        succeed(program("pi-region").args(line.split(' ')).current_dir(dir));
    }
}

/// The configuration of a central Prometheus whose certificates are in `dir`.
fn central_config(dir: &Path) -> String {
    read("deploy/prometheus/prometheus-central.yml").replace("_file: ", &format!("_file: {}/", dir.display()))
}

/// Starts a Prometheus, and waits until `up` has this value for all `processes`.
async fn scraping(config: &str, processes: &[&Process], up: u8) -> Prometheus {
    let prometheus = Prometheus::start(&root().join("deploy/prometheus"), config, processes).await.unwrap();
    holds(&prometheus, &format!("count(up == {up}) == {}", processes.len())).await;
    prometheus
}

async fn holds(prometheus: &Prometheus, expression: &str) {
    let found = || async { prometheus.query(expression).await.unwrap().pop() };
    eventually(expression, found).await.unwrap();
}

async fn fires(prometheus: &Prometheus, name: &str) {
    holds(prometheus, &format!("ALERTS{{alertname={name:?},alertstate=\"firing\"}}")).await;
}

/// Waits until the condition of each alert is false, except for those in `expected`.
async fn is_quiet(prometheus: &Prometheus, expected: &[&str]) {
    for (name, expression) in prometheus.alerts().await.unwrap() {
        if !expected.contains(&name.as_str()) && !MAY_HOLD.iter().any(|(it, _)| *it == name) {
            // A failed scrape would make most conditions false.
            holds(prometheus, &format!("absent({expression}) and on () pi_region_member == 1")).await;
        }
    }
}

async fn every_panel_shows_something(prometheus: &Prometheus, fixture: &Fixture) {
    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    let digest = fixture.registry.push("team/app", "v1", 10_000).await.unwrap();
    fixture.create_pod("app", "team/app", &["regcred"]).await;
    fixture.is_pulled("app", &digest).await;

    let panels = panels();
    // No sync runs here, so only made-up series fill its panel.
    for (title, expression, legend) in panels.iter().filter(|(title, ..)| title != "Syncs") {
        let shows = || async {
            send_requests(&fixture.client).await;
            let series =
                prometheus.query(expression).await.unwrap_or_else(|error| panic!("{title}: {error}"));
            let shown = |one: &Series| one.value.is_finite() && has_labels(one, legend);
            series.iter().any(shown).then_some(())
        };
        if let Err(error) = eventually(&format!("{title:?} shows something"), shows).await {
            panic!("{error}: {expression} is {:?}", prometheus.query(expression).await.unwrap());
        }
    }
    assert!(panels.len() > 20);
}

async fn all_gateways_down_pages(prometheus: &Prometheus, cluster: &mut TestCluster) {
    let gateways = cluster.processes().iter().filter(|process| process.role == Role::Gateway);
    let gateways: Vec<_> = gateways.map(|process| (process.region.clone(), process.node)).collect();
    for (region, number) in gateways {
        cluster.kill(Role::Gateway, &region, number).await.unwrap();
    }
    fires(prometheus, "PiNoGatewayScraped").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_central_prometheus_fills_every_panel_and_alerts_only_on_failures() {
    if let Some(why) = Prometheus::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    let keys = tempfile::tempdir().unwrap();
    make_certificates(keys.path());
    let token = keys.path().join("token");
    pi_auth::tls::files::create_private(&token, format!("{}\n", uuid::Uuid::new_v4()).as_bytes()).unwrap();
    let files = [
        ("ca", "ca.crt"),
        ("certificate", "monitor-m1.crt"),
        ("key", "monitor-m1.key"),
        ("token_file", "token"),
    ];
    let tls =
        files.map(|(key, file)| (format!("monitor.{key}"), keys.path().join(file).display().to_string()));
    let shape = |spec: &mut Spec| {
        spec.nodes = 3;
        short_intervals(spec);
        for settings in [&mut spec.region_settings, &mut spec.gateway_settings, &mut spec.kubelet_settings] {
            settings.extend(tls.clone());
        }
    };
    let mut fixture = Fixture::start_with("prometheus", shape).await;
    let config = central_config(keys.path());
    let anonymous = config.replace("cert_file:", "#").replace("key_file:", "#");
    let bearer = format!("scheme: https\n    authorization: {{credentials_file: {}}}", token.display());
    let bearer = anonymous.replace("scheme: https", &bearer);
    let all: Vec<_> = fixture.cluster.processes().iter().collect();
    let some: Vec<_> = all.iter().copied().filter(|it| it.role != Role::Region || it.node != 3).collect();
    let (prometheus, (), ()) = tokio::join!(
        scraping(&config, &all, 1),
        async { fires(&scraping(&bearer, &some, 1).await, "PiRegionNodeNotScraped").await },
        async { fires(&scraping(&anonymous, &all, 0).await, "PiNoNodeScraped").await },
    );
    every_panel_shows_something(&prometheus, &fixture).await;
    is_quiet(&prometheus, &[]).await;

    let leader = fixture.cluster.await_leader(US).await.unwrap();
    for node in (1..=3).filter(|node| *node != leader) {
        fixture.cluster.kill(Role::Region, US, node).await.unwrap();
    }
    for name in PROVOKED {
        let firing = || async {
            let options = CallOptions { deadline: Some(Duration::from_secs(3)), ..CallOptions::default() };
            let found = prometheus.query(&format!("ALERTS{{alertname={name:?}}}")).await.unwrap().pop();
            if found.is_none() {
                _ = fixture.client.list(secrets::ListRequest::default(), options).await;
            }
            found
        };
        eventually(&format!("{name} fires without a majority"), firing).await.unwrap();
    }
    let no_quorum = format!("({}) and on (alarm) pi_region_alarms{{alarm='NO_QUORUM'}}", query_of("Alarms"));
    holds(&prometheus, &no_quorum).await;
    holds(&prometheus, &format!("({}) == 2", query_of("Servers that do not answer"))).await;
    all_gateways_down_pages(&prometheus, &mut fixture.cluster).await;

    // An alert on a series that no process exports would never fire.
    for (_, expression) in prometheus.alerts().await.unwrap() {
        // No sync runs here. Its tests compare its metrics with the reference.
        for selector in selectors(&expression).into_iter().filter(|it| !it.starts_with("pi_sync_")) {
            holds(&prometheus, &format!("last_over_time({selector}[10m])")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prometheus_on_each_machine_alerts_only_on_a_broken_region() {
    if let Some(why) = Prometheus::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    // A file in place of the directory: no backup succeeds until it is removed.
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    fs::write(&backups, "").unwrap();
    let shape = |spec: &mut Spec| {
        one_region(spec);
        spec.region_settings.push(("backup.dir".to_owned(), backups.display().to_string()));
    };
    let mut cluster = TestCluster::start("prometheus-each", shape).await.unwrap();
    let config = read("deploy/prometheus/prometheus.yml");
    let leader = cluster.await_leader(US).await.unwrap();
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let machines = [leader, follower].map(|node| [cluster.process(Role::Region, US, node)]);
    let both = futures::future::join_all(machines.iter().map(|machine| scraping(&config, machine, 1))).await;
    for prometheus in &both {
        fires(prometheus, "PiBackupFailing").await;
        fires(prometheus, "PiBackupMissing").await;
    }
    fs::remove_file(&backups).unwrap();
    for prometheus in &both {
        is_quiet(prometheus, &[]).await;
    }

    cluster.kill(Role::Region, US, third).await.unwrap();
    for prometheus in &both {
        fires(prometheus, "PiRegionNodeMissing").await;
        is_quiet(prometheus, &["PiRegionNodeMissing", "PiRegionNodeOutOfReach", "PiRegionAlarm"]).await;
    }

    cluster.kill(Role::Region, US, leader).await.unwrap();
    let stem = cluster.process(Role::Region, US, follower).name().replace('/', "-");
    fs::remove_file(cluster.ca().unwrap().with_file_name(format!("{stem}.key"))).unwrap();
    fires(&both[0], "PiProcessDown").await;
    fires(&both[1], "PiRegionWithoutLeader").await;
    fires(&both[1], "PiCertificateUnreadable").await;
}

/// Runs the `*.test.yml` files, which have made-up series for each alert and compare its text.
#[test]
fn every_alert_fires_when_it_should_and_names_the_next_command() {
    if let Some(why) = Prometheus::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    for line in [
        "check config prometheus.yml",
        "check config --syntax-only prometheus-central.yml",
        "test rules alerts.test.yml alerts-central.test.yml",
    ] {
        succeed(Command::new("promtool").args(line.split(' ')).current_dir(root().join("deploy/prometheus")));
    }
    for stem in ["deploy/prometheus/alerts", "deploy/prometheus/alerts-central"] {
        let (alerts, tests) = (read(&format!("{stem}.yml")), read(&format!("{stem}.test.yml")));
        let names = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
        let untested: Vec<_> =
            names.filter(|name| !tests.contains(&format!("alertname: {name}\n"))).collect();
        assert!(untested.is_empty(), "{stem}.test.yml has nothing about {untested:?}");
    }
}

#[test]
fn the_dashboards_first_row_tells_good_states_from_bad_and_unknown_ones() {
    if let Some(why) = Prometheus::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    // The region `wiped` has only a node without data, which knows of no alarm and no backup.
    let series = [
        ("pi_region_member{region='us',node='1'}", 1),
        ("pi_region_member{region='eu',node='1'}", 1),
        ("pi_region_member{region='wiped',node='1'}", 0),
        ("pi_region_alarms{region='us',node='1',alarm='DATA_LOST'}", 0),
        ("pi_region_alarms{region='eu',node='1',alarm='DATA_LOST'}", 2),
        ("pi_region_alarms{region='eu',node='1',alarm='DISK_LOW'}", 0),
        ("pi_region_alarms{region='wiped',node='1',alarm='DATA_LOST'}", 0),
        ("pi_region_backup_last_timestamp_seconds{region='us',node='1'}", 20),
        ("pi_region_backup_last_timestamp_seconds{region='us',node='2'}", 0),
        ("pi_region_backup_last_timestamp_seconds{region='eu',node='1'}", 0),
        ("pi_region_backup_last_timestamp_seconds{region='wiped',node='1'}", 0),
        ("up{job='pi-sync',instance='down'}", 0),
        ("up{job='pi-sync',instance='behind'}", 1),
        ("pi_sync_region_connected{job='pi-sync',instance='behind'}", 1),
        ("pi_sync_out_of_date{job='pi-sync',instance='behind'}", 3),
        ("pi_sync_region_connected{job='pi-sync',instance='cut-off'}", 0),
        ("pi_sync_out_of_date{job='pi-sync',instance='cut-off'}", 0),
    ];
    let shown: [(&str, &[(&str, i32)]); 3] = [
        ("Alarms", &[("{region='us',alarm='alarms'}", 0), ("{region='eu',alarm='DATA_LOST'}", 2)]),
        ("Age of the last backup", &[("{region='us'}", 40), ("{region='eu'}", 0)]),
        (
            "Syncs",
            &[
                ("pi_sync_out_of_date{job='pi-sync',instance='behind'}", 3),
                ("{job='pi-sync',instance='cut-off'}", -1),
                ("{job='pi-sync',instance='down'}", -2),
            ],
        ),
    ];

    let input = series.map(|(series, value)| json!({"series": series, "values": format!("{value}x1")}));
    let queries = shown.map(|(title, samples)| {
        let samples = samples.iter().map(|(labels, value)| json!({"labels": labels, "value": value}));
        json!({"expr": query_of(title), "eval_time": "1m", "exp_samples": Value::from_iter(samples)})
    });
    let test = json!({"tests": [{"interval": "1m", "input_series": input, "promql_expr_test": queries}]});
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, test.to_string()).unwrap();
    succeed(Command::new("promtool").args(["test", "rules"]).arg(file.path()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_raises_its_alert_when_its_date_has_passed() {
    if let Some(why) = Prometheus::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    let cluster = TestCluster::start("prometheus-date", pi_e2e::one_node).await.unwrap();
    let login = "--docker-server=r.test --docker-username=bob --docker-password=pw";
    pi_e2e::Pi::configured(cluster.dir())
        .line(&format!("secret create db {login} --expires 3s"), Exit::Success)
        .await;

    let config = read("deploy/prometheus/prometheus.yml");
    fires(&scraping(&config, &[cluster.process(Role::Region, US, 1)], 1).await, "PiSecretsExpired").await;
}
