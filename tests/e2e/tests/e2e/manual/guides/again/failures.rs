//! Runs the blocks that move keys or data with one failing command, and then repeats them. No key
//! may be lost on the way, and the repetition must finish the procedure. No server runs.

use pi_e2e::files::read;
use pi_test_report::markdown;

use crate::manual::guides::shell_in;

const EMERGENCIES: &str = "docs/operating/emergencies.md";

/// Installs a node and a gateway below `~/machines`, and defines the tests' functions.
const SITE: &str = r#"
mkdir -p ~/site ~/tmp && cd ~/site && export TMPDIR=~/tmp
fails() { rmdir ~/fail-$1 2>/dev/null; }
for name in chown cp find head mkdir mktemp mv pi pi-region sed sha256sum; do
    eval "$name() { ! fails $name && command $name \"\$@\"; }"
done
sudo() { "$@"; }
systemctl() { ! fails systemctl && touch ~/stopped; }
ssh() {
    [ $1 != -n ] || shift
    local root=~/machines/${1#root@} line=${*:2}
    line=${line//\/etc/$root/etc}
    ! fails ssh && (eval "${line/pi-region install/pi-region install --root $root}")
}
deliver() { for h in $(ls hosts); do ssh $h pi-region install --replace-seal-keys - <hosts/$h || return; done; }
rotate() { for step in ${*:2}; do pi-region rotate $1 $step cluster.toml --force && deliver || return; done; }
all_keys() { find "$@" -type f \( -name '*.keys' -o -name seal.next -o -name 'seal.abandoned*' \
    -o -path '*/ca/*.key' -o -name root.yaml -o -name user.key \) -exec cat {} + | sort -u; }

echo 'name = "pi"
gateways = ["127.0.0.10"]
regions.us-central1.nodes = { 1 = "127.0.0.1" }' >cluster.toml
pi-region generate cluster.toml --new && deliver
node=~/machines/127.0.0.1/etc/pi-region seal=keys/regions/us-central1/seal.keys machines=127.0.0.1
"#;

/// The shell blocks of a section, with the machines and paths of [`SITE`]. The single steps take
/// the place of `pi cluster deploy`, which needs running servers.
fn blocks(page: &str, heading: &str) -> Vec<String> {
    let text = read(page)
        .replace("pi cluster deploy -f cluster.toml", "pi-region generate cluster.toml && deliver")
        .replace("10.0.0.1 10.0.0.2 ", "")
        .replace("10.0.0.3", "127.0.0.1")
        .replace(" pi2.example.com", "")
        .replace("pi.example.com", "127.0.0.10")
        .replace("retired-ID", "retired-$id")
        .replace("/var/lib/", "~/machines/127.0.0.1/var/lib/")
        .replace("--config /etc/", "--config ~/absent-")
        .replace("chown pi-region:", "chown $UID");
    let mut sections = markdown::sections(&text, 3).into_iter();
    let section = sections.find(|section| section.heading.starts_with(heading)).unwrap();
    let blocks = markdown::blocks(section.text).into_iter();
    blocks.filter(|block| block.language() == "sh").map(|block| block.text.to_owned()).collect()
}

/// Starts from `prepare` for each program in `failing`, whose first call fails. The reader
/// overlooks that, and runs all `blocks`. After each of two further runs, `is_done` must succeed.
fn assert_survives(prepare: &str, blocks: &[String], failing: &str, is_done: &str) {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("home");
    std::fs::create_dir(&home).unwrap();
    let mut shell = shell_in(&home);
    shell.must_run(&format!("{SITE}\n{prepare}\nall_keys ~/site ~/machines >~/before; cp -a ~ ~/../start"));

    for program in failing.split(' ') {
        shell.must_run(&format!("cd {home:?} && rm -r ./* && cp -a ../start/* . && cd site"));
        shell.must_run(&format!("mkdir ~/fail-{program}"));
        for run in 0..3 {
            let output = shell.run(&blocks.join("\n")).output;
            println!("== {program} fails, run {run}\n{output}");
            shell.must_run(&format!("test ! -e ~/fail-{program}"));
            assert_eq!(shell.must_run("all_keys ~/site ~/machines | comm -13 - ~/before"), "");
            if run > 0 {
                shell.must_run(is_done);
            }
        }
    }
}

#[test]
fn updating_an_old_copy_of_keys_survives_failed_commands() {
    assert_survives(
        "echo own >keys/user.key; cp -a keys ~/copy; rotate seal-key add activate retire
        echo outdated >~/copy/issuer.token; cp -a ~/copy keys.old
        mv keys ~/latest; mv ~/copy keys",
        &blocks(EMERGENCIES, "The only copy")[..2],
        "mv mkdir find mktemp ssh pi-region cp sha256sum",
        "diff -r -I '^#' -x '*.format-until' -x 'scraper.*' ~/latest keys; test ! -e keys.before-import",
    );
}

#[test]
fn collecting_lost_keys_survives_failed_commands() {
    assert_survives(
        "rm -r keys hosts config",
        &blocks(EMERGENCIES, "The directory")[..1],
        "mktemp ssh pi pi-region",
        "deliver; cmp $seal $node/seal.keys; grep $(sed -n 's/^access-key: //p' keys/root.yaml) $node.toml",
    );
}

#[test]
fn saving_the_key_of_a_node_survives_failed_commands() {
    assert_survives(
        "rm $node/seal.keys; pi-region seal key-file $node/seal.keys; cp $node/seal.keys ~/own
        id=$(tail -n 1 ~/own | base64 -d | sha256sum | cut -c 1-16)",
        &blocks("docs/rare-cases.md", "A node has a seal key"),
        "ssh pi-region",
        "cmp ~/own keys/regions/*/retired-$id.keys; tail -n 1 $seal | grep -qxFf - $node/seal.keys",
    );
}

#[test]
fn setting_data_aside_survives_failed_commands() {
    // `restored` stands for the new data. A later run must neither move it nor stop its node.
    assert_survives(
        "disk=~/machines/127.0.0.1/var/lib/pi-region; cp -a $disk ~/data",
        &blocks("docs/reference/outside-ca.md", "Restore with unchanged ids")[1..=1],
        "systemctl mkdir chown pi-region find mv",
        "diff -r -x heads.jsonl ~/data $disk/.before-restore
        if [ -e $disk/restored ]; then test ! -e ~/stopped; else rm ~/stopped; touch $disk/restored; fi",
    );
}
