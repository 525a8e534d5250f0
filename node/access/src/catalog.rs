//! The names and ACL categories of the Redis commands.
//!
//! The catalog lists all commands and subcommands of Redis 7.0, some that later versions added, and those
//! that only Flotilla has. It includes commands that Flotilla does not implement, so that the rules of an
//! existing `users.acl` are accepted, and apply as soon as such a command is added.

use flotilla_kv::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use std::sync::LazyLock;

/// The names of all ACL categories, in the order of `ACL CAT`.
#[rustfmt::skip]
const CATEGORIES: [&str; 22] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "array", "bitmap", "hyperloglog",
    "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction",
    "scripting",
];

/// Each row holds a combination of categories, and the commands that belong to exactly those categories.
#[rustfmt::skip]
const ROWS: &[(&str, &str)] = &[
    ("keyspace read fast", "dbsize exists expiretime pexpiretime pttl touch ttl type"),
    ("keyspace read slow",
        "dump flotilla.scan object|encoding object|freq object|idletime object|refcount randomkey scan"),
    ("keyspace read slow dangerous", "keys"),
    ("keyspace write fast", "expire expireat move persist pexpire pexpireat renamenx unlink"),
    ("keyspace write fast dangerous", "swapdb"),
    ("keyspace write slow", "copy del rename"),
    ("keyspace write slow dangerous", "flushall flushdb migrate restore restore-asking"),
    ("keyspace slow", "object|help"),
    ("read set sortedset list slow dangerous", "sort_ro"),
    ("read set fast", "scard sismember smismember"),
    ("read set slow", "sdiff sinter sintercard smembers srandmember sscan sunion"),
    ("read sortedset fast", "zcard zcount zlexcount zmscore zrank zrevrank zscore"),
    ("read sortedset slow",
        "zdiff zinter zintercard zrandmember zrange zrangebylex zrangebyscore zrevrange zrevrangebylex \
        zrevrangebyscore zscan zunion"),
    ("read list fast", "llen"),
    ("read list slow", "lindex lpos lrange"),
    ("read hash fast", "hexists hexpiretime hget hlen hmget hpexpiretime hpttl hstrlen httl"),
    ("read hash slow", "hgetall hkeys hrandfield hscan hvals"),
    ("read string fast", "digest get mget strlen"),
    ("read string slow", "getrange lcs substr"),
    ("read array fast", "arcount arget arlen armget arnext"),
    ("read array slow", "argetrange argrep arinfo arlastitems arop arscan"),
    ("read bitmap fast", "bitfield_ro getbit"),
    ("read bitmap slow", "bitcount bitpos"),
    ("read hyperloglog slow", "pfcount"),
    ("read geo slow", "geodist geohash geopos georadius_ro georadiusbymember_ro geosearch"),
    ("read stream fast", "xlen"),
    ("read stream slow", "xinfo|consumers xinfo|groups xinfo|stream xpending xrange xrevrange"),
    ("read stream slow blocking", "xread"),
    ("read fast", "lolwut"),
    ("read slow", "memory|usage"),
    ("write set sortedset list slow dangerous", "sort"),
    ("write set fast", "sadd smove spop srem"),
    ("write set slow", "sdiffstore sinterstore sunionstore"),
    ("write sortedset fast", "zadd zincrby zpopmax zpopmin zrem"),
    ("write sortedset fast blocking", "bzpopmax bzpopmin"),
    ("write sortedset slow",
        "zdiffstore zinterstore zmpop zrangestore zremrangebylex zremrangebyrank zremrangebyscore \
        zunionstore"),
    ("write sortedset slow blocking", "bzmpop"),
    ("write list fast", "lpop lpush lpushx rpop rpush rpushx"),
    ("write list slow", "linsert lmove lmpop lrem lset ltrim rpoplpush"),
    ("write list slow blocking", "blmove blmpop blpop brpop brpoplpush"),
    ("write hash fast",
        "hdel hexpire hexpireat hgetdel hgetex hincrby hincrbyfloat hmset hpersist hpexpire hpexpireat hset \
        hsetex hsetnx"),
    ("write string fast",
        "append decr decrby delex delifeq getdel getex getset incr incrby incrbyfloat increx setnx"),
    ("write string slow", "mset msetex msetnx psetex set setex setrange"),
    ("write array fast", "ardel arinsert armset arseek arset"),
    ("write array slow", "ardelrange arring"),
    ("write bitmap slow", "bitfield bitop setbit"),
    ("write hyperloglog admin slow dangerous", "pfdebug"),
    ("write hyperloglog fast", "pfadd"),
    ("write hyperloglog slow", "pfmerge"),
    ("write geo slow", "geoadd georadius georadiusbymember geosearchstore"),
    ("write stream fast", "xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xnack xsetid"),
    ("write stream slow",
        "xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|setid xtrim"),
    ("write stream slow blocking", "xreadgroup"),
    ("write slow scripting", "function|delete function|flush function|load function|restore"),
    ("hyperloglog admin slow dangerous", "pfselftest"),
    ("stream slow", "xgroup|help xinfo|help"),
    ("pubsub fast", "publish spublish"),
    ("pubsub slow",
        "psubscribe pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub \
        punsubscribe ssubscribe subscribe sunsubscribe unsubscribe"),
    ("admin fast dangerous", "lastsave role"),
    ("admin slow dangerous",
        "acl|deluser acl|dryrun acl|getuser acl|list acl|load acl|log acl|save acl|setuser acl|users \
        bgrewriteaof bgsave cluster|addslots cluster|addslotsrange cluster|bumpepoch \
        cluster|count-failure-reports cluster|delslots cluster|delslotsrange cluster|failover \
        cluster|flushslots cluster|forget cluster|meet cluster|replicas cluster|replicate cluster|reset \
        cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slaves config|get \
        config|resetstat config|rewrite config|set debug failover latency|doctor latency|graph \
        latency|histogram latency|history latency|latest latency|reset module|list module|load \
        module|loadex module|unload monitor psync replconf replicaof save shutdown slaveof slowlog|get \
        slowlog|len slowlog|reset sync"),
    ("admin slow dangerous connection",
        "client|kill client|list client|no-evict client|pause client|unblock client|unpause"),
    ("fast", "time"),
    ("fast connection", "asking auth echo hello ping quit readonly readwrite reset select"),
    ("fast transaction", "discard multi unwatch watch"),
    ("slow",
        "acl acl|cat acl|genpass acl|help acl|whoami client cluster cluster|countkeysinslot \
        cluster|getkeysinslot cluster|help cluster|info cluster|keyslot cluster|links cluster|myid \
        cluster|myshardid cluster|nodes cluster|shards cluster|slots config config|help function latency \
        latency|help memory memory|doctor memory|help memory|malloc-stats memory|purge memory|stats \
        module module|help object pubsub pubsub|help script slowlog slowlog|help xgroup xinfo"),
    ("slow dangerous", "info"),
    ("slow connection",
        "client|caching client|getname client|getredir client|help client|id client|info client|reply \
        client|no-touch client|setinfo client|setname client|tracking client|trackinginfo command command|count \
        command|docs command|getkeys command|getkeysandflags command|help command|info command|list wait \
        waitaof"),
    // Redis counts SENTINEL as dangerous, but here it changes nothing, and applications need it.
    ("slow connection",
        "sentinel sentinel|ckquorum sentinel|get-master-addr-by-name sentinel|help sentinel|master \
         sentinel|masters sentinel|myid sentinel|replicas sentinel|sentinels sentinel|slaves"),
    ("slow transaction", "exec"),
    ("slow scripting",
        "eval eval_ro evalsha evalsha_ro fcall fcall_ro function|dump function|help function|kill \
        function|list function|stats script|debug script|exists script|flush script|help script|kill \
        script|load"),
];

/// The commands and the categories that the catalog of `BASE_LEVEL` lacks. Add each new name here too, because a node
/// cannot decode a table of users in which a rule has a name that it does not know.
const ATOMIC_LEVEL_NAMES: &str = "array arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems \
    arlen armget armset arnext arop arring arscan arseek arset \
    delex delifeq digest increx msetex xackdel xcfgset xdelex xnack";

/// Returns the feature level from which a stored rule may have `name`, which is that of a command or a category.
pub fn level_of(name: &str) -> u16 {
    if ATOMIC_LEVEL_NAMES.split(' ').any(|newer| newer == name) {
        ATOMIC_LEVEL
    } else {
        BASE_LEVEL
    }
}

/// The number of commands that a `CommandSet` can hold.
const CAPACITY: usize = 512;

/// The name of each command and one bit for each of its categories, sorted by name.
static COMMANDS: LazyLock<Vec<(&str, u32)>> = LazyLock::new(|| {
    let mut commands = Vec::new();
    for (categories, names) in ROWS {
        let categories = categories.split(' ').filter_map(Category::find);
        let bits = categories.fold(0, |bits, category| bits | category.bit());
        commands.extend(names.split(' ').map(|name| (name, bits)));
    }
    commands.sort_unstable();
    commands
});

/// An ACL category, such as `read` or `dangerous`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Category(u8);

impl Category {
    /// Returns all categories, in the order of `ACL CAT`.
    pub fn all() -> impl Iterator<Item = Category> {
        (0..).take(CATEGORIES.len()).map(Category)
    }

    /// Returns the category with this name, which must be in lower case and have no `@`.
    pub fn find(name: &str) -> Option<Category> {
        Category::all().find(|category| category.name() == name)
    }

    /// Returns the category's name, without `@`.
    pub fn name(self) -> &'static str {
        CATEGORIES[usize::from(self.0)]
    }

    fn bit(self) -> u32 {
        1 << self.0
    }
}

/// A command or a subcommand of the catalog.
///
/// The number inside changes when the catalog grows, so only the name may be stored or sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandId(u16);

impl CommandId {
    /// Returns all commands and subcommands, sorted by name.
    pub fn all() -> impl Iterator<Item = CommandId> {
        (0..).take(COMMANDS.len()).map(CommandId)
    }

    /// Returns the command with this name, which must be in lower case, such as `get` or `acl|setuser`.
    pub fn find(name: &str) -> Option<CommandId> {
        let index = COMMANDS.binary_search_by(|(known, _)| known.cmp(&name)).ok()?;
        u16::try_from(index).ok().map(CommandId)
    }

    /// Returns the command's position in [`Self::all`].
    pub fn index(self) -> u16 {
        self.0
    }

    /// Returns the command's name in lower case.
    pub fn name(self) -> &'static str {
        COMMANDS[usize::from(self.0)].0
    }

    /// Returns `true` if the command belongs to `category`.
    pub fn is_in(self, category: Category) -> bool {
        COMMANDS[usize::from(self.0)].1 & category.bit() != 0
    }

    /// Returns the command's categories, in the order of `ACL CAT`.
    pub fn categories(self) -> impl Iterator<Item = Category> {
        Category::all().filter(move |category| self.is_in(*category))
    }

    /// Returns `true` if this is `command` itself or one of its subcommands.
    pub(crate) fn is_part_of(self, command: CommandId) -> bool {
        let rest = self.name().strip_prefix(command.name());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
    }
}

/// A set of commands, with one bit for each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandSet([u64; CAPACITY / 64]);

impl CommandSet {
    /// Returns `true` if `command` is in the set.
    #[inline]
    pub(crate) fn contains(&self, command: CommandId) -> bool {
        self.0[usize::from(command.0 / 64)] & (1 << (command.0 % 64)) != 0
    }

    /// Adds `command` to the set or removes it.
    pub(crate) fn set(&mut self, command: CommandId, is_member: bool) {
        let word = &mut self.0[usize::from(command.0 / 64)];
        let bit = 1 << (command.0 % 64);
        *word = if is_member { *word | bit } else { *word & !bit };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_is_consistent() {
        assert!(COMMANDS.len() <= CAPACITY);
        assert!(COMMANDS.is_sorted_by(|a, b| a.0 < b.0), "a name is listed twice");
        for category in ROWS.iter().flat_map(|(categories, _)| categories.split(' ')) {
            assert!(Category::find(category).is_some(), "{category}");
        }
        for command in CommandId::all() {
            let name = command.name();
            assert_eq!(CommandId::find(name), Some(command));
            let parent = name.split('|').next().and_then(CommandId::find);
            assert!(parent.is_some_and(|parent| command.is_part_of(parent)), "{name}");
        }
    }
}
