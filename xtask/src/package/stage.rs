//! The files of each package, laid out as they are installed, and the files of the Helm charts.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Contents, Programs, Target, VERSION, copyright, git, text, write};
use crate::step;

const CHARTS: &str = "deploy/helm/";
/// Slim systems let dpkg skip `share/doc`, so the charts are installed outside it.
const INSTALLED_CHARTS: &str = "share/pi-secrets/helm";
/// The charts' place among the documents, which link to them.
const DOCUMENTED_CHARTS: &str = "share/doc/pi-secrets/deploy/helm";
const DOCUMENTS: &str = "share/doc/pi-secrets";
const UNITS: &str = "lib/systemd/system";
const RENEWAL_SERVICE: &str = "pi-renew@.service";
const NEEDRESTART: &str = "deploy/systemd/pi-secrets.needrestart.conf";
const ZSH: &str = "share/zsh/vendor-completions";
/// Programs that have a systemd unit, with the summary for their man page.
const SERVERS: [(&str, &str); 3] = [
    ("pi-region", "node of a Pi Secrets region"),
    ("pi-gateway", "route requests to Pi Secrets regions"),
    ("pi-kubelet", "pull the images of a machine's pods"),
];
const PLUGINS: [(&str, &str); 2] = [
    ("docker-credential-pi", "credential helper for Docker and Podman"),
    ("pi-credential-provider", "credential provider for Kubernetes nodes"),
];

/// The package `pi`. It has the manual, because `pi` prints messages that name its pages.
pub fn client(programs: &Programs, usr: &Path) -> Result<()> {
    program(programs, usr, "pi")?;
    for (name, summary) in PLUGINS {
        program(programs, usr, name)?;
        help_page(programs.target, usr, name, 1, summary, "pulling.md")?;
    }
    let pi = || programs.target.command(&usr.join("bin/pi"));
    step::output(pi().arg("internal-man").arg(usr.join("share/man/man1")))?;
    compress_man_pages(usr)?;

    let completion = |shell| text(pi().args(["completion", shell])).map(|script| script + "\n");
    write(&usr.join("share/bash-completion/completions/pi"), completion("bash")?)?;
    write(&usr.join("share/fish/vendor_completions.d/pi.fish"), completion("fish")?)?;
    // zsh loads the file at the first Tab. The script only registers a function, so call that, too.
    write(&usr.join(ZSH).join("_pi"), completion("zsh")? + "$_comps[pi] \"$@\"\n")?;

    for unit in [RENEWAL_SERVICE, "pi-renew@.timer"] {
        copy(&format!("deploy/systemd/{unit}"), &usr.join(UNITS).join(unit))?;
    }
    write(&usr.join("share/doc/pi/copyright"), copyright::compose(programs, Contents::Clients)?)?;
    // The manual's index, `docs/README.md`, is installed as the README.
    documents(usr, &["CHANGELOG.md", "CHANGELOG-archive.md"])?;
    documents(usr, &["CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs", "proto/pi"])?;
    documents(usr, &["deploy/README.md", "deploy/kubernetes", "deploy/rotate-gitea-token.sh"])?;

    charts(&usr.join(INSTALLED_CHARTS))?;
    Ok(symlink("../../../pi-secrets/helm", usr.join(DOCUMENTED_CHARTS))?)
}

/// The package `pi-secrets`. It has no server's configuration or data, so dpkg never changes them.
pub fn servers(programs: &Programs, usr: &Path) -> Result<()> {
    for (name, summary) in SERVERS {
        program(programs, usr, name)?;
        help_page(programs.target, usr, name, 8, summary, "reference/servers.md")?;
        copy(&format!("deploy/systemd/{name}.service"), &usr.join(format!("{UNITS}/{name}.service")))?;
    }
    program(programs, usr, "pi-dev")?;
    help_page(
        programs.target,
        usr,
        "pi-dev",
        1,
        "run a Pi Secrets cluster on one machine",
        "reference/servers.md",
    )?;
    compress_man_pages(usr)?;
    copy("deploy/systemd/pi-secrets.sysusers.conf", &usr.join("lib/sysusers.d/pi-secrets.conf"))?;
    write(&usr.join(DOCUMENTS).join("copyright"), copyright::compose(programs, Contents::Everything)?)?;
    documents(usr, &["deploy/config", "deploy/prometheus", "deploy/compose", "deploy/image", NEEDRESTART])
}

/// The files of `pi-secrets` below `/etc`, which its `conffiles` lists. The tarball lacks them.
pub fn conffiles(etc: &Path) -> Result<()> {
    copy(NEEDRESTART, &etc.join("needrestart/conf.d/pi-secrets.conf"))
}

/// Copies each chart to a directory of its name in `dir`, and returns the names.
pub fn charts(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for file in tracked(&[CHARTS])? {
        let below = file.trim_start_matches(CHARTS);
        copy(&file, &dir.join(below))?;
        let Some((name, "Chart.yaml")) = below.split_once('/') else { continue };

        let version = format!("version: {VERSION}");
        let has_version = fs::read_to_string(dir.join(below))?.lines().any(|line| line == version);
        ensure!(has_version, "{file} must have the line `{version}`, which is the version in Cargo.toml");
        copy("LICENSE", &dir.join(name).join("LICENSE"))?;
        names.push(name.to_owned());
    }
    Ok(names)
}

/// Changes what differs between `/usr` and `/usr/local`.
pub fn adapt_to_usr_local(tree: &Path) -> Result<()> {
    let servers = SERVERS.iter().map(|(name, _)| format!("{name}.service"));
    for name in servers.chain([RENEWAL_SERVICE.to_owned()]) {
        let unit = tree.join(UNITS).join(name);
        write(&unit, fs::read_to_string(&unit)?.replace("=/usr/bin/pi", "=/usr/local/bin/pi"))?;
    }

    // The link points the other way, because tar cannot replace an earlier release's directory.
    fs::remove_file(tree.join(DOCUMENTED_CHARTS))?;
    fs::rename(tree.join(INSTALLED_CHARTS), tree.join(DOCUMENTED_CHARTS))?;
    symlink("../doc/pi-secrets/deploy/helm", tree.join(INSTALLED_CHARTS))?;

    Ok(fs::rename(tree.join(ZSH), tree.join("share/zsh/site-functions"))?)
}

fn program(programs: &Programs, usr: &Path, name: &str) -> Result<()> {
    let built = programs.dir.join(name);
    programs.target.check(&built)?;
    fs::create_dir_all(usr.join("bin"))?;

    // Function names stay, for backtraces and profiles.
    let mut strip = Command::new(programs.target.tool("strip"));
    step::output(strip.args(["--strip-debug", "-o"]).arg(usr.join("bin").join(name)).arg(built)).map(drop)
}

/// Writes a man page that consists of the program's `--help` and the name of a document.
fn help_page(
    target: Target,
    usr: &Path,
    name: &str,
    section: u8,
    summary: &str,
    document: &str,
) -> Result<()> {
    let mut program = target.command(&usr.join("bin").join(name));
    program.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("COLUMNS", "72");
    let help = text(program.arg("--help"))?;
    let help = help.replace('\\', r"\e").replace('-', r"\-").replace('\'', r"\(aq").replace('\n', "\n\\&");
    let page = format!(
        ".TH {name} {section} \"\" \"{name} {VERSION}\" \"Pi Secrets\"\n\
         .SH NAME\n{name} \\- {summary}\n\
         .SH DESCRIPTION\n.nf\n{help}\n.fi\n\
         .SH SEE ALSO\npi(1), /usr/{DOCUMENTS}/{document}\n"
    );
    write(&usr.join(format!("share/man/man{section}/{name}.{section}")), page)
}

fn compress_man_pages(usr: &Path) -> Result<()> {
    step::output(Command::new("gzip").args(["-9", "--no-name", "-r"]).arg(usr.join("share/man"))).map(drop)
}

/// The files below `paths` that git tracks. Others are never packed: a Compose stack that was
/// started leaves keys in `deploy/`.
fn tracked(paths: &[&str]) -> Result<Vec<String>> {
    let files = git(&[&["ls-files", "-z", "--"], paths].concat())?;
    Ok(files.split_terminator('\0').map(str::to_owned).collect())
}

fn documents(usr: &Path, paths: &[&str]) -> Result<()> {
    let is_test =
        |file: &str| ["/check.sh", "/validate.py", ".test.yml"].iter().any(|end| file.ends_with(end));
    for file in tracked(paths)?.iter().filter(|file| !is_test(file)) {
        let installed = usr.join(DOCUMENTS).join(file.strip_prefix("docs/").unwrap_or(file));
        copy(file, &installed)?;
        if file.ends_with(".md") {
            write(&installed, relinked(file, &fs::read_to_string(&installed)?))?;
        }
    }
    Ok(())
}

/// Corrects links into and out of `docs/`, whose contents are installed beside the changelog.
fn relinked(file: &str, page: &str) -> String {
    let up = |levels: usize| format!("]({}", "../".repeat(levels));
    let depth = file.matches('/').count();
    let page = without_links_to(&(up(depth) + "crates/"), page);
    let page = without_links_to(&(up(depth) + "tests/"), &page);
    if file.starts_with("docs/") {
        page.replace(&up(depth), &up(depth - 1))
    } else {
        page.replace(&(up(depth) + "docs/"), &up(depth))
    }
}

/// Replaces each link whose target starts with `prefix` by its text. The packages contain no source
/// files, so a link to one would lead nowhere.
fn without_links_to(prefix: &str, page: &str) -> String {
    let mut page = page.to_owned();
    while let Some((before, after)) = page.split_once(prefix)
        && let Some((start, text)) = before.rsplit_once('[')
        && let Some((_, rest)) = after.split_once(')')
    {
        page = format!("{start}{text}{rest}");
    }
    page
}

/// Copies a file of the checkout with its mode.
fn copy(file: &str, to: &Path) -> Result<()> {
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::copy(step::root().join(file), to).map(drop).with_context(|| format!("cannot copy {file}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_page_names_source_files_without_linking_them() {
        let page =
            "([`crates/a.rs`](../crates/a.rs)), [log](../CHANGELOG.md), [b](../crates/b.rs), [c](c.md)";
        assert_eq!(relinked("docs/page.md", page), "(`crates/a.rs`), [log](CHANGELOG.md), b, [c](c.md)");
        assert_eq!(relinked("CHANGELOG.md", "[a](tests/a.md), [b](docs/b.md)"), "a, [b](b.md)");
    }
}
