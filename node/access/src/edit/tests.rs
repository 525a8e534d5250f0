//! Tests edits, and the logins and judgements that follow from them.

use super::*;
use crate::certificate::Certificate;
use crate::policy::{DefaultUser, Refusal};
use crate::user::PasswordHash;

struct Cluster(Policy);

impl Cluster {
    fn new() -> Cluster {
        Cluster(Policy::new(
            Table::default(),
            DefaultUser::Password(PasswordHash::of(b"option")),
        ))
    }

    /// Applies an edit, and checks that the resulting table survives its encoding.
    fn edit(&mut self, actor: &Actor, edit: Edit) -> Result<usize, EditErrorKind> {
        let (table, count) = edit.apply(&self.0, actor, 1).map_err(|error| error.kind)?;
        assert_eq!(table.version, self.0.table().version + u64::from(count > 0));
        assert_eq!(Table::decode(&table.encode()).unwrap(), table);
        self.0 = self.0.with_table(table);
        Ok(count)
    }

    fn set(&mut self, actor: &Actor, change: UserChange) -> Result<usize, EditErrorKind> {
        self.edit(actor, Edit::SetUsers(vec![change]))
    }

    fn accepts(&self, name: &str, password: &str) -> bool {
        self.0.login(name, password.as_bytes(), false).is_some()
    }
}

fn certificate(name: &str) -> Certificate {
    Certificate {
        holder: Holder::Client(name.to_owned()),
        fingerprint: PasswordHash::of(name.as_bytes()).to_string().parse().unwrap(),
    }
}

fn native(name: &str) -> Actor {
    Actor {
        port: Port::Native,
        address: ([127, 0, 0, 1], 1).into(),
        user: name.to_owned(),
        certificate: Some(certificate(name)),
    }
}

fn rules(name: &str, rules: &str) -> UserChange {
    UserChange {
        name: name.to_owned(),
        rules: rules.split(' ').map(str::to_owned).collect(),
        ..UserChange::default()
    }
}

fn with_role(name: &str, role: Role) -> UserChange {
    UserChange {
        role: Setting::Set(role),
        certificate: Setting::Set(name.to_owned()),
        ..rules(name, "on")
    }
}

fn remove(name: &str) -> Edit {
    Edit::RemoveUsers(vec![name.to_owned()])
}

#[test]
fn both_passwords_work_during_a_rotation() {
    let mut cluster = Cluster::new();
    let cli = native("cli");
    cluster.set(&cli, rules("app", "on >old")).unwrap();
    cluster.set(&cli, rules("app", ">new")).unwrap();
    assert!(cluster.accepts("app", "old") && cluster.accepts("app", "new") && !cluster.accepts("app", ""));
    let finish = UserChange {
        keep_newest_password: true,
        ..rules("app", "")
    };
    assert_eq!(cluster.set(&cli, finish.clone()), Ok(1));
    assert_eq!(cluster.set(&cli, finish), Ok(0));
    assert!(!cluster.accepts("app", "old") && cluster.accepts("app", "new"));
    cluster.set(&cli, rules("app", "off")).unwrap();
    assert!(!cluster.accepts("app", "new"));
}

#[test]
fn logins_end_when_a_user_is_disabled_recreated_or_given_only_new_passwords() {
    let mut cluster = Cluster::new();
    let cli = native("cli");
    let redis = Actor {
        port: Port::Redis,
        certificate: None,
        ..native("default")
    };
    cluster.set(&cli, rules("app", "on >one")).unwrap();
    for (actor, change, expected) in [
        (&cli, ">two +get", false),
        (&cli, "<one", false),
        (&cli, "reset on >two", false),
        (&redis, "resetpass >three", false),
        (&cli, "resetpass >four", true),
        (&redis, "off", true),
    ] {
        let before = cluster.0.user("app").unwrap().logins_from;
        cluster.set(actor, rules("app", change)).unwrap();
        assert_eq!(
            cluster.0.user("app").unwrap().logins_from != before,
            expected,
            "{change}"
        );
    }
    cluster.edit(&cli, remove("app")).unwrap();
    cluster.set(&cli, rules("app", "on >one")).unwrap();
    assert_eq!(
        cluster.0.user("app").unwrap().logins_from,
        cluster.0.table().version
    );
}

#[test]
fn the_default_user_starts_from_the_options_and_nopass_needs_a_trusted_connection() {
    let mut cluster = Cluster::new();
    let cli = native("cli");
    cluster.set(&cli, rules("default", "-flushall")).unwrap();
    assert!(cluster.accepts("default", "option") && cluster.0.without_login(true).is_none());
    cluster.0 = Policy::new(cluster.0.table().clone(), DefaultUser::Open);
    assert!(cluster.0.without_login(true).is_some() && cluster.0.login("default", b"x", true).is_some());
    assert!(cluster.0.without_login(false).is_none() && !cluster.accepts("default", "x"));
    assert_eq!(cluster.edit(&cli, remove("default")), Err(EditErrorKind::Invalid));
}

#[test]
fn an_error_names_the_rule_but_never_a_password() {
    let message = |rule: &str| {
        let change = UserChange {
            rules: vec![rule.to_owned()],
            ..rules("app", "")
        };
        Edit::SetUsers(vec![change])
            .apply(&Cluster::new().0, &native("cli"), 1)
            .unwrap_err()
            .message
    };
    assert!(message("+gte").contains("'+gte'"));
    for rule in ["<secret", "#secret", "on >secret", "(>secret)"] {
        assert!(!message(rule).contains("secret"), "{rule}");
    }
    for name in ["app >secret", ">secret"] {
        assert!(!Edit::SetUsers(vec![rules(name, "")]).summary().contains("secret"));
    }
}

#[test]
fn the_options_decide_how_the_default_user_logs_in_whatever_the_table_stores() {
    let password = |text: &str| DefaultUser::Password(PasswordHash::of(text.as_bytes()));
    for (options, edit) in [
        (password("old"), "-keys"),
        (DefaultUser::Open, "-keys"),
        (DefaultUser::Open, "-keys >old"),
    ] {
        let mut cluster = Cluster(Policy::new(Table::first("cli"), options));
        cluster.set(&native("cli"), rules("default", edit)).unwrap();
        let rights = &cluster.0.user("default").unwrap().rights;
        let restarted = |options| Cluster(Policy::new(cluster.0.table().clone(), options));
        let changed = restarted(password("new"));
        assert!(changed.accepts("default", "new") && !changed.accepts("default", "old"));
        assert!(changed.0.without_login(true).is_none());
        assert_eq!(&changed.0.user("default").unwrap().rights, rights);
        let disabled = restarted(DefaultUser::Disabled);
        assert!(
            disabled.0.login("default", b"old", true).is_none() && disabled.0.without_login(true).is_none()
        );
    }
}

#[test]
fn a_change_of_the_default_user_that_the_options_would_override_is_rejected_unless_it_is_imported() {
    let cli = native("cli");
    let mut cluster = Cluster::new();
    for edit in [">other", "nopass", "resetpass"] {
        assert_eq!(
            cluster.set(&cli, rules("default", edit)),
            Err(EditErrorKind::Conflict)
        );
    }
    let imported = UserChange {
        is_import: true,
        ..rules("default", "reset on >other +get")
    };
    cluster.set(&cli, imported).unwrap();
    assert!(cluster.accepts("default", "option") && !cluster.accepts("default", "other"));
    cluster.set(&cli, rules("default", "off")).unwrap();
    assert!(!cluster.accepts("default", "option"));

    let mut disabled = Cluster(Policy::new(Table::default(), DefaultUser::Disabled));
    assert_eq!(
        disabled.set(&cli, rules("default", "on >a")),
        Err(EditErrorKind::Conflict)
    );
    assert_eq!(disabled.set(&cli, rules("default", "off")), Ok(1));
}

#[test]
fn a_certificate_that_lost_its_user_does_not_become_an_admin() {
    let mut cluster = Cluster::new();
    let cli = native("cli");
    cluster.set(&cli, rules("oncall", "on")).unwrap();
    assert_eq!(cluster.0.judge(&certificate("oncall")), Judgement::Unnamed);
    cluster.set(&cli, with_role("oncall", Role::Viewer)).unwrap();
    assert!(matches!(
        cluster.0.judge(&certificate("oncall")),
        Judgement::User("oncall", _)
    ));
    let second = UserChange {
        name: "second".to_owned(),
        ..with_role("oncall", Role::Admin)
    };
    assert_eq!(cluster.set(&cli, second.clone()), Err(EditErrorKind::Conflict));
    cluster.edit(&cli, remove("oncall")).unwrap();
    assert_eq!(
        cluster.0.judge(&certificate("oncall")),
        Judgement::Refused(Refusal::Retired)
    );
    cluster.set(&cli, second).unwrap();
    cluster
        .set(
            &cli,
            UserChange {
                certificate: Setting::Clear,
                ..rules("second", "")
            },
        )
        .unwrap();
    assert_eq!(
        cluster.0.judge(&certificate("oncall")),
        Judgement::Refused(Refusal::Retired)
    );
}

#[test]
fn the_last_admin_cannot_be_lost() {
    let mut cluster = Cluster::new();
    let cli = native("cli");
    assert_eq!(
        cluster.set(&cli, with_role("cli", Role::Viewer)),
        Err(EditErrorKind::Conflict)
    );
    assert_eq!(cluster.edit(&cli, Edit::Strict), Ok(1));
    assert!(matches!(
        cluster.0.judge(&certificate("cli")),
        Judgement::User("cli", _)
    ));
    assert_eq!(
        cluster.0.judge(&certificate("other")),
        Judgement::Refused(Refusal::Unknown)
    );
    let revoke = || Edit::Revoke(certificate("cli").fingerprint, String::new());
    for edit in [remove("cli"), Edit::SetUsers(vec![rules("cli", "off")]), revoke()] {
        assert_eq!(cluster.edit(&cli, edit), Err(EditErrorKind::Conflict));
    }
    cluster.set(&cli, with_role("next", Role::Admin)).unwrap();
    cluster.edit(&native("next"), revoke()).unwrap();
    assert_eq!(
        cluster.0.judge(&certificate("cli")),
        Judgement::Refused(Refusal::Revoked)
    );
    assert_eq!(cluster.edit(&native("next"), remove("cli")), Ok(1));
}

#[test]
fn a_redis_command_cannot_touch_a_user_with_a_role() {
    let mut cluster = Cluster::new();
    cluster
        .set(&native("cli"), with_role("root", Role::Admin))
        .unwrap();
    let redis = Actor {
        port: Port::Redis,
        certificate: None,
        ..native("default")
    };
    assert_eq!(
        cluster.set(&redis, rules("root", ">mine")),
        Err(EditErrorKind::Denied)
    );
    assert_eq!(
        cluster.set(&redis, with_role("mine", Role::Admin)),
        Err(EditErrorKind::Denied)
    );
    assert_eq!(cluster.edit(&redis, remove("root")), Err(EditErrorKind::Denied));
    assert_eq!(cluster.set(&redis, rules("app", ">mine")), Ok(1));
}

#[test]
fn a_summary_names_the_kinds_of_settings_but_no_rule() {
    let summary = |rules: &[&str], role| {
        let change = UserChange {
            name: "pat".to_owned(),
            rules: rules.iter().map(|rule| (*rule).to_owned()).collect(),
            role,
            ..UserChange::default()
        };
        Edit::SetUsers(vec![change]).summary()
    };
    assert_eq!(
        summary(&[], Setting::Set(Role::Admin)),
        "set user pat (role admin)"
    );
    assert_eq!(
        summary(&["#00", "secret"], Setting::Keep),
        "set user pat (passwords, rules)"
    );
}
