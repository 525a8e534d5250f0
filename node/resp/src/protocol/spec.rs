//! What is known of a command without running it: arity, flags, where its keys are.

use super::codec::Arguments;

/// See the module.
pub(crate) struct Spec {
    /// Lower case.
    pub(crate) name: &'static str,
    /// Number of arguments, the name included; negative: at least so many.
    pub(crate) arity: i64,
    /// As COMMAND INFO names them.
    pub(crate) flags: &'static [&'static str],
    /// Position of the first key, of the last (negative: from the end), and the step; all 0: no keys.
    pub(crate) keys: (usize, i64, usize),
    /// Group in the documentation.
    pub(crate) group: &'static str,
    /// One line.
    pub(crate) summary: &'static str,
    /// Names and arity of its subcommands.
    pub(crate) subcommands: &'static [(&'static str, i64)],
}

impl Spec {
    /// True if so many arguments (the name included) are possible.
    pub(crate) fn takes(&self, arguments: usize) -> bool {
        takes(self.arity, arguments)
    }

    /// The keys of a call with so many arguments as its arity demands.
    pub(crate) fn keys_of<'a>(&self, arguments: &Arguments<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (first, last, step) = self.keys;
        let end = match usize::try_from(last) {
            Ok(0) => 0,
            Ok(last) => last + 1,
            Err(_) => arguments.len(), // the last argument, or the one before it
        };
        let end = end.min(arguments.len()); // HELP names no key
        let arguments = *arguments;
        (first..end).step_by(step.max(1)).map(move |at| arguments.get(at))
    }

    /// True if it reads or writes keys.
    pub(crate) fn is_about_data(&self) -> bool {
        self.keys.0 != 0 || self.flags.contains(&"readonly") || self.flags.contains(&"write")
    }

    /// As ACL CAT names them.
    pub(crate) fn categories(&self) -> Vec<&'static str> {
        let of_group = match (self.group, self.name) {
            _ if self.flags.is_empty() => None, // each subcommand has its own
            (_, "command" | "wait") | ("cluster", _) => Some("connection"),
            ("generic", _) | (_, "dbsize" | "flushall" | "flushdb") => Some("keyspace"),
            ("transactions", _) => Some("transaction"),
            (group, _) => CATEGORIES.iter().copied().find(|category| *category == group),
        };
        let has = |flag, category| self.flags.contains(&flag).then_some(category);
        let is_dangerous = ["flushall", "flushdb", "info", "keys", "role"].contains(&self.name);
        let found = [
            of_group,
            has("readonly", "read"),
            has("write", "write"),
            has("fast", "fast").or(Some("slow")),
            (self.name == "role").then_some("admin"),
            is_dangerous.then_some("dangerous"),
        ];
        let in_order = CATEGORIES.iter().copied();
        in_order
            .filter(|category| found.contains(&Some(*category)))
            .collect()
    }

    /// True if it may be sent before authentication.
    pub(crate) fn is_open(&self) -> bool {
        self.flags.contains(&"no_auth")
    }
}

/// All that Redis has.
pub(crate) const CATEGORIES: &[&str] = &[
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// True if an arity allows so many arguments.
pub(crate) fn takes(arity: i64, arguments: usize) -> bool {
    let wanted = usize::try_from(arity.unsigned_abs()).unwrap_or(usize::MAX);
    if arity < 0 {
        arguments >= wanted
    } else {
        arguments == wanted
    }
}
