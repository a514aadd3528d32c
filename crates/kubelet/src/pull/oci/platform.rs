//! Ranks the platforms of a multi-platform image for this machine, in containerd's order. Images
//! use Go's names for operating systems and architectures.

use serde::Deserialize;

/// The platform that an index or an image's configuration names.
#[derive(Deserialize)]
pub(crate) struct Platform {
    os: Option<String>,
    architecture: Option<String>,
    variant: Option<String>,
}

/// An architecture and its variant, which is empty for the default.
type Machine = (&'static str, &'static str);

/// The variants of 32-bit ARM, the latest first.
const ARM: [&str; 4] = ["v8", "v7", "v6", "v5"];

impl Platform {
    /// The preference for this platform, where 0 is best; `None` if it does not run here.
    pub(crate) fn rank(&self) -> Option<usize> {
        let os = if cfg!(target_os = "macos") { "darwin" } else { std::env::consts::OS };
        if self.os.as_deref() != Some(os) {
            return None;
        }
        let arm = || arm_variant(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default());
        self.rank_among(&runnable(std::env::consts::ARCH, cfg!(target_endian = "little"), arm))
    }

    fn rank_among(&self, machines: &[Machine]) -> Option<usize> {
        let variant = self.variant.as_deref().unwrap_or_default();
        let (architecture, variant) = match (self.architecture.as_deref()?, variant.trim_start_matches('v')) {
            ("x86_64" | "x86-64" | "amd64", "" | "1") => ("amd64", String::new()),
            ("aarch64" | "arm64", "" | "8" | "8.0") => ("arm64", String::new()),
            ("i386" | "386", _) => ("386", String::new()),
            ("arm", "") => ("arm", "v7".to_owned()),
            (architecture, "") => (architecture, String::new()),
            (architecture, variant) => (architecture, format!("v{variant}")),
        };
        machines.iter().position(|machine| *machine == (architecture, variant.as_str()))
    }
}

/// The platforms that run on `architecture` (a value of `std::env::consts::ARCH`), best first.
fn runnable(architecture: &'static str, is_little: bool, arm: impl Fn() -> &'static str) -> Vec<Machine> {
    let by_order = |little, big| vec![(if is_little { little } else { big }, "")];
    let arm_from =
        |best| ARM.into_iter().skip_while(move |variant| *variant != best).map(|variant| ("arm", variant));
    match architecture {
        "x86_64" => vec![("amd64", ""), ("386", "")],
        "x86" => vec![("386", "")],
        "aarch64" if is_little => std::iter::once(("arm64", "")).chain(arm_from("v8")).collect(),
        "aarch64" => vec![("arm64be", "")],
        "arm" if is_little => arm_from(arm()).collect(),
        "arm" => vec![("armbe", "")],
        "powerpc" => vec![("ppc", "")],
        "powerpc64" => by_order("ppc64le", "ppc64"),
        "mips" | "mips32r6" => by_order("mipsle", "mips"),
        "mips64" | "mips64r6" => by_order("mips64le", "mips64"),
        "riscv32" => vec![("riscv", "")],
        "riscv64" | "s390x" | "sparc" | "sparc64" => vec![(architecture, "")],
        "loongarch64" => vec![("loong64", "")],
        // Go has no name for the others (m68k, csky, hexagon, loongarch32), so no image can be for
        // them.
        _ => Vec::new(),
    }
}

/// The variant of a 32-bit ARM processor, from `/proc/cpuinfo`.
fn arm_variant(cpuinfo: &str) -> &'static str {
    let field = |name: &str| {
        let line = cpuinfo.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.split_once(':')).map_or("", |(_, value)| value.trim())
    };
    // Some ARMv6 processors report "CPU architecture: 7".
    if field("model name").starts_with("ARMv6") {
        return "v6";
    }
    match field("CPU architecture").chars().next() {
        Some('5') => "v5",
        Some('6') => "v6",
        Some('8' | 'A') => "v8",
        _ => "v7",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(architecture: &str, variant: &str) -> Platform {
        let text = |text: &str| Some(text.to_owned());
        Platform { os: text("linux"), architecture: text(architecture), variant: text(variant) }
    }

    #[test]
    fn every_architecture_has_gos_name() {
        for (rust, little, big) in [
            ("x86_64", "amd64", "amd64"),
            ("x86", "386", "386"),
            ("arm", "arm", "armbe"),
            ("aarch64", "arm64", "arm64be"),
            ("powerpc", "ppc", "ppc"),
            ("powerpc64", "ppc64le", "ppc64"),
            ("mips", "mipsle", "mips"),
            ("mips32r6", "mipsle", "mips"),
            ("mips64", "mips64le", "mips64"),
            ("mips64r6", "mips64le", "mips64"),
            ("riscv32", "riscv", "riscv"),
            ("riscv64", "riscv64", "riscv64"),
            ("s390x", "s390x", "s390x"),
            ("sparc", "sparc", "sparc"),
            ("sparc64", "sparc64", "sparc64"),
            ("loongarch64", "loong64", "loong64"),
        ] {
            assert_eq!(runnable(rust, true, || "v7")[0].0, little, "{rust}");
            assert_eq!(runnable(rust, false, || "v7")[0].0, big, "{rust}");
        }
        assert!(!runnable(std::env::consts::ARCH, cfg!(target_endian = "little"), || "v7").is_empty());
    }

    #[test]
    fn the_best_variant_that_runs_is_preferred() {
        let order = |machines: &[Machine]| {
            let mut ranked: Vec<_> = [
                ("amd64", ""),
                ("amd64", "v3"),
                ("386", ""),
                ("arm64", "v8"),
                ("arm64", ""),
                ("arm", "v8"),
                ("arm", ""),
                ("arm", "v6"),
                ("arm", "5"),
                ("unknown", ""),
            ]
            .into_iter()
            .filter_map(|(architecture, variant)| {
                Some((platform(architecture, variant).rank_among(machines)?, architecture, variant))
            })
            .collect();
            ranked.sort_by_key(|it| it.0);
            ranked.into_iter().map(|(_, architecture, variant)| format!("{architecture}/{variant}")).collect()
        };
        let runs =
            |architecture, arm: &'static str| -> Vec<String> { order(&runnable(architecture, true, || arm)) };
        assert_eq!(runs("x86_64", ""), ["amd64/", "386/"]);
        assert_eq!(runs("aarch64", ""), ["arm64/v8", "arm64/", "arm/v8", "arm/", "arm/v6", "arm/5"]);
        assert_eq!(runs("arm", "v7"), ["arm/", "arm/v6", "arm/5"]);
        assert_eq!(runs("arm", "v6"), ["arm/v6", "arm/5"]);
    }

    #[test]
    fn the_arm_variant_is_read_from_cpuinfo() {
        for (cpuinfo, expected) in [
            ("model name\t: ARMv7 Processor rev 4 (v7l)\nCPU architecture: 7\n", "v7"),
            ("model name\t: ARMv6-compatible processor rev 7 (v6l)\nCPU architecture: 7\n", "v6"),
            ("CPU architecture: 8\n", "v8"),
            ("CPU architecture: AArch64\n", "v8"),
            ("CPU architecture: 5TEJ\n", "v5"),
            ("", "v7"),
        ] {
            assert_eq!(arm_variant(cpuinfo), expected, "{cpuinfo}");
        }
    }
}
