//! Sends every command against keys of every type, and checks that each gets exactly one well-formed reply.

use super::Rig;
use super::strict::count_replies;
use crate::RespOptions;
use crate::commands::table::specs;
use crate::protocol::reply::Protocol;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// The forms of all commands, separated by semicolons. The keys `a` and `z` are in different ranges. A form that starts
/// with `!` is not expected to succeed for any type.
const FORMS: &str = "
    arcount a; ardel a 0; ardelrange a 0 9; arget a 0; argetrange a 0 3; argrep a - + match f withvalues; arinfo a;
    arinsert a x; arlastitems a 3; arlen a; armget a 0 9; armset a 5 x; arnext a; arop a 0 9 sum; arring a 1 x;
    arscan a 0 9; arseek a 1; arset a 0 x y;
    bitcount a; bitfield a get u8 0 overflow fail incrby u2 0 9; bitfield_ro a get u8 0; bitop or a a z; bitpos a 1;
    getbit a 1; setbit a 1 1; asking; readonly; readwrite; cluster help; cluster info; cluster keyslot a; cluster myid;
    cluster myshardid; cluster nodes; cluster shards; cluster slots; auth default p; client getname;
    client help; client id; client info; client list; client list id 7; client no-evict on; client reply on;
    client no-touch on; monitor; waitaof 0 0 0;
    client setinfo lib-name x; client setname x; client unblock 1; echo x; hello; ping; quit; reset; select 0;
    !client caching yes; client getredir; client kill id 99; client tracking on optin; client trackinginfo;
    sentinel ckquorum s; sentinel get-master-addr-by-name s; sentinel help; sentinel master s; sentinel masters;
    sentinel myid; sentinel replicas s; sentinel sentinels s; sentinel slaves s; dump a; !restore a 0 x;
    geoadd a 1 2 x; geodist a f f; geohash a f x; geopos a f x; georadius a 1 2 99999 km store z;
    georadius_ro a 1 2 99999 km withcoord withdist withhash; georadiusbymember a f 1 m storedist z;
    georadiusbymember_ro a f 1 m; geosearch a frommember f bybox 1 1 m; geosearchstore z a frommember f byradius 1 m;
    flotilla.scan a zz; flotilla.scan a zz values; flotilla.scan a zz limit 1 values; copy a z replace; del a z;
    exists a z; expire a 99; expireat a 1; expiretime a; keys *; move a 1; object encoding a; object freq a;
    object help; object idletime a; object refcount a; persist a; pexpire a 9999; pexpireat a 1; pexpiretime a; pttl a;
    randomkey; rename a z; renamenx a z; scan 0; scan 0 type hash; sort a alpha; sort a alpha get # get x*;
    sort a alpha store z; sort_ro a alpha; touch a z; ttl a; type a; unlink a z; wait 0 0;
    hdel a f; hexists a f; hget a f; hgetall a; hincrby a f 1; hincrbyfloat a f 1; hkeys a; hlen a; hmget a f x;
    hmset a f 1; hrandfield a; hrandfield a -3 withvalues; hscan a 0; hset a f 1; hsetnx a f 1; hstrlen a f; hvals a;
    hexpire a 9 nx fields 1 f; hexpireat a 9 fields 1 f; hpexpire a 9 fields 1 f; hpexpireat a 9 fields 1 f;
    httl a fields 1 f; hpttl a fields 1 f; hexpiretime a fields 1 f; hpexpiretime a fields 1 f; hpersist a fields 1 f;
    hgetdel a fields 1 f; hgetex a ex 9 fields 1 f; hsetex a fxx px 9 fields 1 f x;
    pfadd a x; pfcount a z; pfmerge a z; blmove a z left left 0.001; blmpop 0.001 2 a z left; blpop a z 0.001;
    brpop a 0.001; brpoplpush a z 0.001; lindex a 0; linsert a before f x; llen a; lmove a z left right;
    lmpop 2 a z left count 2; lpop a; lpop a 2; lpos a f; lpos a f count 0; lpush a x; lpushx a x; lrange a 0 -1;
    lrem a 0 f; lset a 0 x; ltrim a 0 0; rpop a 2; rpoplpush a z; rpush a x; rpushx a x;
    psubscribe c*; publish c x; pubsub channels; pubsub help; pubsub numpat; pubsub numsub c; pubsub shardchannels;
    pubsub shardnumsub c; punsubscribe; spublish c x; ssubscribe c; subscribe c; sunsubscribe; unsubscribe c;
    eval 'return 1' 1 a; eval_ro 'return {1,{map={a=false}},{double=1},{set={a=true}}}' 1 a;
    evalsha e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 a; evalsha_ro e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 a;
    script debug no; script exists x y; script flush; script help; !script kill; script load 'return 2';
    function load replace \"#!lua name=l\\nredis.register_function{function_name='f',callback=function() end,flags={'no-writes'}}\";
    fcall f 1 a; fcall_ro f 1 a; function list withcode; function dump; function stats; function help; !function kill;
    !function restore x; function delete l; function flush;
    acl cat; acl deluser u; acl dryrun default get a; acl genpass; acl getuser default; acl help; acl list; !acl load;
    acl log; acl save; acl setuser u; acl users; acl whoami; command; command count; command docs get x;
    command getkeys get a; command help; command info get x; command list; config get *; config help;
    config resetstat; latency histogram get;
    config set maxmemory 0; dbsize; flushall; flushdb; info cluster; info keyspace; latency help; latency history x;
    latency latest; latency reset; memory help; memory usage a; module help; module list; role; slowlog get;
    slowlog help; slowlog len; slowlog reset; time;
    sadd a x; scard a; sdiff a z; sdiffstore a a z; sinter a z; sintercard 2 a z; sinterstore a a z; sismember a f;
    smembers a; smismember a f x; smove a z f; spop a; spop a 2; srandmember a; srandmember a -3; srem a f; sscan a 0;
    sunion a z; sunionstore a a z; bzmpop 0.001 2 a z min; bzpopmax a 0.001; bzpopmin a z 0.001; zadd a 1 x;
    zadd a nx incr 1 f; zcard a; zcount a 0 9; zdiff 2 a z withscores; zdiffstore a 2 a z; zincrby a 1 f;
    zinter 2 a z withscores; zintercard 2 a z; zinterstore a 2 a z; zlexcount a - +; zmpop 2 a z min count 2;
    zmscore a f x; zpopmax a; zpopmin a 2; zrandmember a; zrandmember a -3 withscores; zrange a 0 -1 withscores;
    zrangebylex a - +; zrangebyscore a 0 9 withscores; zrangestore z a 0 -1; zrank a f; zrem a f; zremrangebylex a - +;
    zremrangebyrank a 0 0; zremrangebyscore a 0 1; zrevrange a 0 -1 withscores; zrevrangebylex a + -;
    zrevrangebyscore a 9 0; zrevrank a f; zscan a 0; zscore a f; zunion 2 a z withscores; zunionstore a 2 a z;
    xack a g 1; xadd a * f 1; xautoclaim a g d 0 0; xclaim a g d 0 1; xdel a 1; xgroup create a h 0;
    xgroup createconsumer a g d; xgroup delconsumer a g c; xgroup destroy a g; xgroup help; xgroup setid a g 0;
    xinfo consumers a g; xinfo groups a; xinfo help; xinfo stream a; xinfo stream a full; xlen a; xpending a g;
    xpending a g - + 9; xrange a - +; xread streams a z 0 0; xreadgroup group g c streams a 0; xrevrange a + -;
    xsetid a 9; xtrim a maxlen 0; xackdel a g acked ids 1 1; xadd a idmpauto p * f 1; xcfgset a idmp-maxsize 1;
    xdelex a delref ids 1 1; xnack a g fail ids 1 1; xreadgroup group g d claim 0 streams a >;
    delex a ifeq 10; delifeq a 10; digest a; increx a ex 9; increx a byfloat 0.5; lcs a z idx; msetex 2 a 1 z 1 ex 9;
    set a x ifne 1 get;
    append a x; decr a; decrby a 1; get a; getdel a; getex a; getrange a 0 -1; getset a x; incr a; incrby a 1;
    incrbyfloat a 1; mget a z; mset a 1 z 1; msetnx a 1 z 1; psetex a 9999 x; set a x; set a x get; setex a 99 x;
    setnx a x; setrange a 0 x; strlen a; substr a 0 -1; !discard; !exec; multi; unwatch; watch a z";

/// The commands that give the key `K` each type. The first entry leaves it absent.
const TYPES: [&[&str]; 9] = [
    &[],
    &["set K 10"],
    &["pfadd K f"],
    &["hset K f 1 g 2"],
    &["rpush K f g"],
    &["arinsert K f 2"],
    &["sadd K f g"],
    &["zadd K 1 f 2 g"],
    &[
        "xadd K 1 f 1",
        "xgroup create K g 0",
        "xreadgroup group g c streams K >",
    ],
];

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Direct,
    Transaction,
    Script,
}

fn forms() -> impl Iterator<Item = &'static str> {
    FORMS.split(';').map(|form| form.trim().trim_start_matches('!'))
}

/// Sends `commands` on a new connection, followed by RESET, which every state of a connection permits. Returns the
/// replies, after checking that each command has got one.
async fn replies(admin: &Rig, protocol: Protocol, commands: &str) -> String {
    let mut rig = Rig::connect(
        admin.service.clone(),
        admin.node.clone(),
        Ipv4Addr::LOCALHOST,
        None,
    );
    if protocol == Protocol::Three {
        rig.send("hello 3\n");
    }
    rig.session
        .input
        .extend_from_slice(format!("{commands}\nreset\n").as_bytes());
    let mut output = rig.turn_bytes();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !output.ends_with(b"+RESET\r\n") && !rig.session.is_finished() {
        assert!(Instant::now() < deadline, "{commands}: {}", output.escape_ascii());
        tokio::task::yield_now().await;
        output.extend(rig.turn_bytes());
    }
    let sent: Vec<&str> = commands.lines().collect();
    let answered = sent
        .iter()
        .position(|command| *command == "quit")
        .unwrap_or(sent.len())
        + 1;
    let count = count_replies(&output, Some(protocol));
    let output = String::from_utf8_lossy(&output);
    assert_eq!(count, answered, "{commands}: {output}");
    output.into_owned()
}

fn create_keys(admin: &mut Rig, commands: &[&str]) {
    admin.send("del a z\n");
    for key in ["a", "z"] {
        for command in commands {
            let reply = admin.send(&(command.replace('K', key) + "\n"));
            assert!(!reply.is_empty() && !reply.starts_with('-'), "{command}: {reply}");
        }
    }
}

/// Checks every form in both protocols, with each type if the command uses keys.
async fn check_all(mode: Mode) {
    let mut admin = Rig::new(RespOptions {
        sentinel: crate::SentinelOptions {
            addresses: [Some("node1:6380".to_owned()), None],
            services: vec!["s".to_owned()],
            has_cluster_mode: true,
            peers: std::sync::Arc::default(),
        },
        ..RespOptions::default()
    });
    let node = admin.node.clone();
    tokio::spawn(async move {
        tokio::join!(
            node.sentinel.maintain(&node.notifier, &node.directory),
            node.notifier.maintain()
        )
    });
    let mut invalid = Vec::new();
    for form in forms() {
        let name = form.split(' ').next().unwrap();
        let spec = specs().find(|spec| spec.name == name).expect(form);
        let is_forbidden = spec.flags.contains(&"noscript")
            || matches!(
                name,
                "acl" | "client" | "config" | "function" | "script" | "flushall" | "flushdb"
            );
        let mut has_succeeded = false;
        for (protocol, version) in [(Protocol::Two, 2), (Protocol::Three, 3)] {
            let commands = match mode {
                Mode::Direct => form.to_owned(),
                Mode::Transaction => format!("multi\n{form}\nexec"),
                Mode::Script => {
                    format!("eval 'redis.setresp({version}) return redis.pcall(unpack(ARGV))' 0 {form}")
                }
            };
            for creation in &TYPES[..if spec.is_about_data() { TYPES.len() } else { 1 }] {
                create_keys(&mut admin, creation);
                let output = replies(&admin, protocol, &commands).await;
                has_succeeded |= !output.starts_with('-');
                // A script also gets this error if the reply to its command cannot be parsed.
                assert!(
                    is_forbidden || !output.contains("not allowed from script"),
                    "{form}: {output}"
                );
            }
        }
        if mode == Mode::Direct && !has_succeeded && !FORMS.contains(&format!("!{form};")) {
            invalid.push(form);
        }
    }
    assert!(invalid.is_empty(), "these forms fail for every type: {invalid:?}");
}

#[test]
fn every_command_and_subcommand_has_a_form() {
    for spec in specs() {
        let subcommands = spec
            .subcommands
            .iter()
            .map(|(name, _)| format!("{} {name} ", spec.name));
        for start in subcommands.chain([format!("{} ", spec.name)]) {
            let is_listed = forms().any(|form| format!("{form} ").starts_with(&start));
            assert!(is_listed, "add a form of `{start}` to FORMS");
        }
    }
}

#[tokio::test]
async fn every_direct_reply_is_well_formed() {
    check_all(Mode::Direct).await;
}

#[tokio::test]
async fn every_reply_in_a_transaction_is_well_formed() {
    check_all(Mode::Transaction).await;
}

#[tokio::test]
async fn every_reply_to_a_script_is_well_formed() {
    check_all(Mode::Script).await;
}

#[test]
fn a_scan_with_values_returns_null_for_a_collection() {
    Rig::new(RespOptions::default()).expect(&[
        ("SET a 1\nHSET b f v", "+OK :1"),
        ("FLOTILLA.SCAN a z VALUES", "*2 $-1 *4 $1 a $1 1 $1 b $-1"),
    ]);
}
