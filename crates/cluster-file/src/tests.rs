//! Tests of the cluster file's defaults and errors.

use super::*;

const START: &str = "name = 'pi'\ngateways = ['pi.example.com']\n[regions.eu]\n";

fn parse(text: &str) -> Result<Cluster, String> {
    Cluster::parse(Path::new("cluster.toml"), text).map_err(|error| error.to_string())
}

#[test]
fn ports_have_defaults_and_each_can_be_changed() {
    let nodes = "nodes = { 1 = '10.0.0.1', 2 = 'fd00::2', 10 = { host = 'c', raft_port = 9 } }";
    let cluster = parse(&format!("{START}{nodes}\nremoved = [3]")).unwrap();
    let region = cluster.regions.values().next().unwrap();

    assert_eq!(cluster.gateways[0].address(), "pi.example.com:7100");
    assert_eq!(region.contacts(), ["10.0.0.1:7101", "[fd00::2]:7101", "c:7101"]);
    assert_eq!(region.nodes[&1].raft_address(), "10.0.0.1:7102");
    assert_eq!(region.nodes[&10].raft_address(), "c:9");
    assert_eq!(region.removed, BTreeSet::from([3]));
}

#[test]
fn a_list_of_ids_is_a_region_in_kubernetes() {
    for (section, namespace) in [("", "pi"), ("kubernetes.namespace = 'prod'", "prod")] {
        let cluster = parse(&format!("{START}nodes = [4, 1]\n{section}")).unwrap();
        let (region, kubernetes) = cluster.in_kubernetes().next().unwrap();

        assert_eq!(kubernetes.namespace(), namespace);
        assert_eq!(region.contacts(), [1, 4].map(|id| format!("pi-node-{id}.{namespace}.svc:7101")));
    }
    assert!(!parse(&format!("{START}nodes = {{ 1 = 'a' }}")).unwrap().is_in_kubernetes());

    let error = parse("name = 'pi'\ngateways = ['a', 'b']\nregions.eu.nodes = [1]").unwrap_err();
    assert!(error.contains("key `gateways`: ") && error.contains("`gateway_names`"), "{error}");
}

const TWO_RELEASES: &str = "
    name = 'pi'
    gateways = [{ host = 'us.example.com', region = 'us' }, { host = 'eu.example.com', region = 'eu' }]
    gateway_names = ['pi.example.com']
    regions.us = { nodes = [1, 2] }
    regions.eu = { nodes = [1], kubernetes = { namespace = 'pi-eu', domain = 'eu.nodes.example.com' } }";

#[test]
fn only_the_gateways_of_other_regions_dial_a_regions_domain() {
    let cluster = parse(TWO_RELEASES).unwrap();
    let [in_us, in_eu] = &cluster.gateways[..] else { panic!("{cluster:?}") };
    let [eu, us] = Vec::from_iter(cluster.regions.values())[..] else { panic!("{cluster:?}") };

    assert_eq!(in_us.contacts_of(eu), ["pi-node-1.eu.nodes.example.com:7101"]);
    assert_eq!(in_eu.contacts_of(eu), ["pi-node-1.pi-eu.svc:7101"]);
    assert_eq!(in_eu.contacts_of(us), ["pi-node-1.pi.svc:7101", "pi-node-2.pi.svc:7101"]);

    let names = Vec::from_iter(cluster.names_of(in_eu).iter().map(Host::to_string));
    assert_eq!(names, ["eu.example.com", "pi.example.com", "pi-gateway.pi-eu.svc", "127.0.0.1"]);
}

#[test]
fn each_mistake_with_several_releases_gets_one_error_with_its_cause() {
    let second = ", { host = 'eu.example.com', region = 'eu' }";
    let with_domain = "nodes = [1, 2], kubernetes.domain = 'eu.nodes.example.com'";
    for (right, wrong, expected) in [
        (second, "", "key `gateways`: region eu has no entry"),
        (second, ", 'eu.example.com'", "key `gateways[1].region`: found nothing, expected the region that"),
        (second, &format!("{second}, {{ host = 'b', region = 'eu' }}"), "gateways of region eu share one"),
        ("region = 'eu'", "region = 'ue'", "found \"ue\", expected the region that runs it, one of eu, us"),
        ("region = 'eu'", "region = 'EU'", "key `gateways[1].region`: "),
        ("regions.us = { nodes = [1, 2] }", "", "key `gateways[0].region`: found \"us\""),
        ("'eu.example.com'", "'us.example.com', port = 8100", "us.example.com is the host of two regions"),
        ("namespace = 'pi-eu', ", "", "the regions eu and us both have the namespace pi"),
        ("'pi-eu'", "'pi.eu'", "key `regions.eu.kubernetes.namespace`: "),
        ("nodes = [1, 2]", with_domain, "region eu already have names in eu.nodes.example.com"),
        ("eu.nodes.example.com", "pi.svc", "region us already have names in pi.svc"),
        ("eu.nodes.example.com", "192.0.2.1", "found 192.0.2.1, expected a DNS domain"),
        ("eu.nodes.example.com", "*.example.com", "key `regions.eu.kubernetes.domain`: "),
        ("eu.nodes.example.com", "example.com.", "without the final dot"),
        ("nodes = [1, 2]", "nodes = { 1 = 'a' }", "region eu runs in Kubernetes, and region us on machines"),
    ] {
        let error = parse(&TWO_RELEASES.replace(right, wrong)).unwrap_err();
        assert!(error.lines().count() == 1 && error.contains(expected), "{wrong}: {error}");
    }

    let on_machines = "name = 'pi'\ngateways = [{ host = 'a', region = 'eu' }]\nregions.eu.nodes.1 = 'b'";
    assert!(parse(on_machines).unwrap_err().contains("only for regions in Kubernetes"));
}

#[test]
fn each_mistake_gets_one_error_with_its_key() {
    for (region, expected) in [
        ("", "key `regions.eu.nodes`: missing"),
        ("nodes = {}", "key `regions.eu.nodes`: found 0, expected 1 to 9 nodes"),
        ("nodes = { 01 = 'a' }", "found the id \"01\", expected a number from 1"),
        ("nodes = { 0 = 'a' }", "found the id \"0\", expected a number from 1"),
        ("nodes = { 1 = 'a:7101' }", "key `regions.eu.nodes.1`: found \"a:7101\", expected a DNS name or"),
        ("nodes = { 1 = '../a' }", "expected a DNS name in lower case"),
        ("nodes = { 1 = 'a.example.com.' }", "without the final dot"),
        ("nodes = { 1 = { host = '10.0.0.1.' } }", "without the final dot"),
        ("nodes = { 1 = '-oa' }", "expected a DNS name in lower case"),
        ("nodes = { 1 = '10.0.0.256' }", "expected a DNS name in lower case"),
        ("nodes = { 1 = '0.0.0.0' }", "an address that other machines can connect to"),
        ("nodes = { 1 = 5 }", "expected \"HOST\" or { host = "),
        ("nodes = { 1 = { host = 'a', port = 1 } }", "key `regions.eu.nodes.1.port`: unknown field"),
        ("nodes = { 1 = { host = 'a', raft_port = 0 } }", "key `regions.eu.nodes.1.raft_port`: "),
        ("nodes = { 1 = 'a', 2 = 'a' }", "nodes.2`: a:7101 is already used by `regions.eu.nodes.1`"),
        ("nodes = 3", "or [1, 2, 3] for Kubernetes"),
        ("nodes = []", "key `regions.eu.nodes`: found 0, expected 1 to 9 nodes"),
        ("nodes = [0]", "found the id \"0\", expected a number from 1"),
        ("nodes = [1, 1]", "found the id 1 twice"),
        ("nodes = [1]\nkubernetes.namespace = 'a.b'", "key `regions.eu.kubernetes.namespace`: "),
        ("nodes = { 1 = 'a' }\nkubernetes = {}", "expected only ids in Kubernetes"),
        ("nodes = [1]\n[regions.us]\nnodes = { 1 = 'a' }", "needs a cluster file of its own"),
        ("nodes = { 1 = 'a' }\nremoved = [1]", "key `regions.eu.removed`: node 1 is also in `nodes`"),
        ("nodes = { 1 = 'a' }\n[regions.eu.issuers]", "expected a sequence"),
    ] {
        let error = parse(&format!("{START}{region}")).unwrap_err();
        let is_one = error.starts_with("cluster.toml: ") && error.lines().count() == 1;
        assert!(is_one && error.contains(expected), "{region}: {error}");
    }
}

#[test]
fn all_problems_are_reported_together() {
    let error = parse("certificate_days = 0\ngateways = []\n[regions]").unwrap_err();
    assert!(error.starts_with("4 settings are missing or invalid:"), "{error}");
    assert!(error.contains("key `name`: missing; for example: name = \"pi\""), "{error}");
}
