//! Compares users and their rights with those of a real redis-server.

use super::{Generator, Pair, Redis, TestedGateway, Words, elements, escaped, line, seed, sorted, words};
use flotilla_access::CommandId;
use flotilla_access::catalog::Category;

/// Rules other than those for single commands and categories. Some are invalid, or invalid after others.
const RULES: [&str; 32] = [
    "on",
    "off",
    "nopass",
    "resetpass",
    ">one",
    ">two",
    "allkeys",
    "~*",
    "resetkeys",
    "resetkeys",
    "~a",
    "~[ab]",
    "~{t}*",
    "%R~?",
    "%W~?",
    "%r~{*",
    "%W~{t}[12]",
    "%RW~k*",
    "%R~a",
    "%W~a",
    "&x*",
    "&*",
    "resetchannels",
    "+@all",
    "+@all",
    "allcommands",
    "-@all",
    "+@string",
    "+nosuch",
    "-@nosuch",
    "%X~a",
    "nonsense",
];

/// Sends a command to both servers, and checks that the replies are identical, apart from the wording of a denial.
fn agree(pair: &mut Pair, command: &Words) -> Vec<u8> {
    let [theirs, ours] = pair.ask(command);
    assert_eq!(
        without_subject(&ours),
        without_subject(&theirs),
        "{}",
        line(command)
    );
    ours
}

/// Returns `reply`, or only the error code and the missing right if it is a denial. Flotilla keeps the wording of
/// Redis 7.0, which programs may match, whereas later versions name the user.
fn without_subject(reply: &[u8]) -> String {
    let text = escaped(reply).replace(
        "No permissions to access a key",
        "this user has no permissions to access one of the keys used as arguments",
    );
    let Some((subject, right)) = text.split_once(" has no permissions to ") else {
        return text;
    };
    let code = subject.split(' ').next().filter(|word| word.starts_with('-'));
    format!("{} {right}", code.unwrap_or_default())
}

fn split(command: &str) -> Words {
    words(&command.split(' ').collect::<Vec<_>>())
}

/// Returns the commands and subcommands that Redis knows too, except two that block only there.
fn catalog() -> impl Iterator<Item = CommandId> {
    let others = ["delifeq", "flotilla.", "sentinel", "wait"];
    CommandId::all().filter(move |id| !others.iter().any(|start| id.name().starts_with(start)))
}

#[test]
fn the_catalog_has_the_categories_of_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    let mut pair = Pair::connect(&redis, &ours);
    let known = words(&catalog().map(CommandId::name).collect::<Vec<_>>());
    for category in Category::all() {
        let [theirs, _] = pair.ask(&words(&["ACL", "CAT", category.name()]));
        let mut theirs = elements(&theirs);
        // The catalog lacks some commands that Redis 8 has added.
        theirs.retain(|name| known.contains(name));
        theirs.sort();
        let members: Vec<&str> = catalog()
            .filter(|id| id.is_in(category))
            .map(CommandId::name)
            .collect();
        assert_eq!(words(&members), theirs, "{}", category.name());
    }
}

fn random_rule(generator: &mut Generator, commands: &[&str]) -> Vec<u8> {
    let categories: Vec<&str> = Category::all().map(Category::name).collect();
    let sign = generator.pick(&["+", "-"]);
    match generator.below(6) {
        0 => format!("{sign}@{}", generator.pick(&categories)).into(),
        1 => format!("{sign}{}", generator.pick(commands)).into(),
        _ => generator.pick(&RULES).into(),
    }
}

/// Returns a random command for ACL DRYRUN.
fn random_command(generator: &mut Generator) -> Words {
    const OTHERS: [&str; 14] = [
        "ACL WHOAMI",
        "ACL LIST",
        "CLIENT ID",
        "CLIENT LIST",
        "CONFIG GET x",
        "COMMAND",
        "COMMAND COUNT",
        "INFO",
        "MULTI",
        "WATCH a k1",
        "OBJECT ENCODING a",
        "MEMORY USAGE b",
        "SLOWLOG LEN",
        "HELLO",
    ];
    loop {
        let command = if generator.one_in(5) {
            split(generator.pick(&OTHERS))
        } else {
            generator.valid_command()
        };
        // Redis truncates a key at a NUL byte when it quotes the key.
        if !command.iter().any(|word| word == b"NOSUCH" || word.contains(&0)) {
            return command;
        }
    }
}

/// Returns the words of ACL LIST or ACL GETUSER, except the lengths, a flag that has no effect in Flotilla, and the
/// rules for commands, which the two servers simplify differently.
fn without_command_rules(reply: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(reply);
    let kept = text
        .split_whitespace()
        .filter(|word| !word.starts_with(['+', '-', '$', '*']) && *word != "sanitize-payload");
    let mut kept: Vec<String> = kept.map(str::to_owned).collect();
    // Flotilla moves a password that is added again to the end.
    kept.sort();
    kept
}

#[test]
fn random_rules_permit_the_same_commands_as_in_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    let mut pair = Pair::connect(&redis, &ours);
    let mut generator = Generator::new(seed());
    let commands: Vec<&str> = catalog().map(CommandId::name).collect();
    let mut allowed = 0;
    let mut denied_keys = 0;
    for round in 0..400 {
        if round % 5 == 0 {
            agree(&mut pair, &split("ACL DELUSER u"));
            agree(&mut pair, &split("ACL SETUSER u"));
        }
        let mut change = split("ACL SETUSER u");
        change.extend((0..=generator.below(4)).map(|_| random_rule(&mut generator, &commands)));
        println!("{}", line(&change));
        agree(&mut pair, &change);
        for report in ["ACL LIST", "ACL GETUSER u"] {
            let [theirs, ours] = pair
                .ask(&split(report))
                .map(|reply| without_command_rules(&reply));
            assert_eq!(ours, theirs);
        }
        for _ in 0..30 {
            let command = [split("ACL DRYRUN u"), random_command(&mut generator)].concat();
            let reply = agree(&mut pair, &command);
            allowed += usize::from(reply == b"+OK\r\n");
            denied_keys += usize::from(reply.ends_with(b"' key\r\n"));
        }
    }
    assert!(
        allowed > 1000 && denied_keys > 1000,
        "{allowed} allowed, {denied_keys} denied keys"
    );
}

/// Commands whose replies must be identical, including the texts of all errors.
const CONVERSATION: &str = "
    ACL SETUSER u on >p ~a* &c +get / ACL USERS / ACL WHOAMI / ACL GETUSER nosuch
    ACL SETUSER u +multi +exec +set +acl|whoami / ACL SETUSER u &* &d / ACL DELUSER default / ACL DELUSER nosuch
    ACL DRYRUN nosuch GET a / ACL DRYRUN u NOSUCH / ACL DRYRUN u GET / ACL GENPASS 0 / ACL GENPASS x / ACL GENPASS 1 2
    ACL LOG / ACL LOG x / ACL LOG 1 2 / ACL LOG RESET / ACL CAT nosuch / ACL CAT a b / ACL NOSUCH / ACL SETUSER
    AUTH p / AUTH u x / HELLO 2 AUTH u x / AUTH u p / ACL WHOAMI / ACL LIST / GET a / GET b / DEL a / CONFIG GET x
    CONFIG NOSUCH / CONFIG GET / MULTI / SET a 1 / SET b 1 / EXEC / GET a / RESET / ACL WHOAMI
    ACL SETUSER u -exec / AUTH u p / MULTI / SET a 1 / EXEC / GET a / RESET
    ACL SETUSER default >secret / GET a / RESET / GET a / AUTH wrong / AUTH secret / GET a
";

#[test]
fn logins_and_acl_commands_get_the_replies_that_redis_gives() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    let mut pair = Pair::connect(&redis, &ours);
    for command in CONVERSATION.trim().split(['/', '\n']) {
        agree(&mut pair, &split(command.trim()));
    }
    let [theirs, ours] = pair.ask(&split("ACL CAT transaction"));
    assert_eq!(sorted(&ours, 1), sorted(&theirs, 1));
}
