//! The releases, and access to the sections and bullets of the list of what each one offered (`surface.md`).

/// A release whose programs and data must keep working.
#[derive(Clone, Copy)]
pub(super) struct Release {
    pub(super) commit: &'static str,
    surface: &'static str,
    /// Whether the Redis errors in the list were recorded on one connection, so that a command affects the next.
    pub(super) errors_share_a_connection: bool,
    /// The options with which `flotilla dev` made the sample clusters.
    pub(super) dev_options: &'static str,
    /// Whether the sample data has `replies.jsonl`, which covers collections, databases and users.
    pub(super) has_replies: bool,
}

pub(super) const C145072: Release = Release {
    commit: "c145072",
    surface: include_str!("../../released/c145072/surface.md"),
    errors_share_a_connection: false,
    dev_options: "--nodes 3",
    has_replies: false,
};

pub(super) const E9C6B76: Release = Release {
    commit: "e9c6b76",
    surface: include_str!("../../released/e9c6b76/surface.md"),
    errors_share_a_connection: true,
    dev_options: "--nodes 4 --storage-ring-bytes 64MiB --storage-memtable-bytes 16MiB",
    has_replies: false,
};

pub(super) const R66AEA52: Release = Release {
    commit: "66aea52",
    surface: include_str!("../../released/66aea52/surface.md"),
    has_replies: true,
    ..E9C6B76
};

pub(super) const F5EC6CCA: Release = Release {
    commit: "f5ec6cca",
    surface: include_str!("../../released/f5ec6cca/surface.md"),
    ..R66AEA52
};

pub(super) const R20C068C0: Release = Release {
    commit: "20c068c0",
    surface: include_str!("../../released/20c068c0/surface.md"),
    ..R66AEA52
};

pub(super) const RELEASES: [Release; 5] = [C145072, E9C6B76, R66AEA52, F5EC6CCA, R20C068C0];

impl Release {
    /// Returns the lines of the section whose heading starts with `heading`.
    pub(super) fn section(self, heading: &str) -> impl Iterator<Item = &'static str> + use<> {
        let wanted = format!("## {heading}");
        let mut lines = self
            .surface
            .lines()
            .skip_while(move |line| !line.starts_with(&wanted));
        let head = lines.next();
        assert!(
            head.is_some(),
            "surface.md of {} has no section `{heading}`",
            self.commit
        );
        lines.take_while(|line| !line.starts_with("## "))
    }
}

/// Returns the lines of one section of every release.
pub(super) fn sections(heading: &'static str) -> impl Iterator<Item = &'static str> {
    RELEASES
        .into_iter()
        .flat_map(move |release| release.section(heading))
}

/// Returns the text in the first pair of backticks, and the text after it.
pub(super) fn quoted(line: &str) -> Option<(&str, &str)> {
    line.split_once('`')?.1.split_once('`')
}

/// Fails the test with a list of everything that is missing, if anything is.
pub(super) fn require_none(missing: &[String]) {
    assert!(
        missing.is_empty(),
        "{} things that a release offered are gone or changed:\n{}",
        missing.len(),
        missing.join("\n")
    );
}
