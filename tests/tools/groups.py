"""The groups of tools, with their pinned versions and the tests that need them.

A test that starts a program must match the filter of that program's group. Otherwise it fails on a machine
that lacks the program, instead of being reported as not run.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from dataclasses import dataclass, field

from .directory import BIN, REPOSITORY, output_of
from .sources import (
    NODE,
    Conda,
    Crate,
    FirstOf,
    Found,
    GoProgram,
    Machine,
    Maven,
    Npm,
    Permission,
    Pip,
    PipWithSources,
    Tool,
)


@dataclass
class Group:
    name: str
    description: str
    tools: list[Tool]
    # The nextest filterset of the tests that need the group. It is empty if only scripts need it.
    filter: str = ""
    # The variables that the tests get if the group is present.
    env: dict[str, str] = field(default_factory=dict)


def tests(*beginnings: str, binary: str = "flotilla-tests::product") -> str:
    """Returns the filterset of the tests of `binary` whose names begin with one of the texts."""
    return f"(binary_id({binary}) & test(/^({'|'.join(beginnings)})/))"


def either(*filters: str) -> str:
    return f"({' | '.join(filters)})"


def numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]


def recent(program: str, minimum: str, flag: str = "--version") -> Found:
    """Returns the machine's program as a tool that is present if it has at least this version."""

    def locate() -> str | None:
        version = output_of(program, flag)
        return shutil.which(program) if version and numbers(version) >= numbers(minimum) else None

    return Found(program, locate)


def nextest_minimum() -> str:
    config = (REPOSITORY / ".config/nextest.toml").read_text()
    return str(re.findall(r'^nextest-version = "(.*)"', config, re.MULTILINE)[0])


def rustup_profdata() -> str | None:
    libraries = output_of("rustc", "--print", "target-libdir")
    return libraries and shutil.which("llvm-profdata", path=f"{libraries.strip()}/../bin")


def has_phpredis() -> bool:
    return "redis" in (output_of("php", "-m") or "").split()


def can_mount() -> bool:
    mount = ["mount", "-t", "tmpfs", "tmpfs", tempfile.gettempdir()]
    return output_of("unshare", "--map-root-user", "--mount", *mount) is not None


def has_root() -> bool:
    return os.geteuid() == 0 and output_of("unshare", "--net", "--pid", "--fork", "--mount-proc", "true") is not None


def server(package: str, version: str) -> Conda:
    """Returns a server that is on the PATH with its minor version, as in `redis-server-8.8`."""
    name = f"{package}-{version.rpartition('.')[0]}"
    return Conda(name, f"{package}=={version}", f"{name}={package}")


RUSTC = dict(re.findall(r"^(.+?): (.*)", output_of("rustc", "-vV") or "", re.MULTILINE))
LLVM = RUSTC.get("LLVM version", "").partition(".")[0]
# A standard library works only with the rustc that built it, so tests/macos gets a compiler of its own.
MACOS_RUST = ["rust", f"rust-std-{RUSTC.get('host')}", "rust-std-aarch64-apple-darwin"]

REDIS_8 = server("redis-server", "8.8.0")
VALKEY_9 = server("valkey-server", "9.1.0")
OLD_SERVERS = [
    REDIS_8,
    *(server("redis-server", version) for version in ["6.2.6", "7.2.11", "7.4.7", "8.6.2"]),
    VALKEY_9,
]
AGE = Conda("age", "age==1.3.1 zstd==1.5.7", "age age-keygen zstd")
OPENSSL = FirstOf(recent("openssl", "3.0", "version"), Conda("openssl", "openssl==3.6.3", "openssl"))
# The Prometheus of conda-forge lacks promtool.
PROMETHEUS = Machine(
    "prometheus promtool prometheus-alertmanager|alertmanager amtool", "prometheus prometheus-alertmanager"
)
GIT = Machine("git", "git")
NODE_CLIENTS = Npm("node-clients", "tests/clients")
# Debian 12 and 13 lack go-redis 9. Unstable keeps only its latest version, so raise this one if apt does not find it.
GO_REDIS = (
    "golang-github-redis-go-redis-dev=9.17.2-1 golang-github-cespare-xxhash-v2-dev "
    "golang-github-dgryski-go-rendezvous-dev"
)

# Each of these tests runs clients of Python, Node.js and PHP.
THREE_LANGUAGES = ["clients::", "failover::clients_with_a_user_and_tls", "tls_ports::clients_of_other_languages"]
CLUSTER_CLIENTS = "failover::writers::long_run_cluster_clients_of_python_and_node"
PIPELINES = "failover::pipelines::"
S3_TEST = "backup_repositories::backups_in_s3"
KV_EXAMPLE = "binary_id(kv::processes)"

GROUPS = [
    Group(
        "nextest",
        "cargo-nextest, which runs the tests",
        [
            FirstOf(
                recent("cargo-nextest", nextest_minimum()),
                Conda("nextest", "cargo-nextest==0.9.132", "cargo-nextest"),
                Crate("cargo-nextest", nextest_minimum()),
            )
        ],
        "all()",
    ),
    Group(
        "lint",
        "shellcheck, actionlint, ruff, mypy and eslint",
        [
            Conda("linters", "shellcheck==0.11.0 actionlint==1.7.12", "shellcheck actionlint"),
            Pip("python-linters", "tests/lint/requirements.txt", "ruff mypy"),
            NODE,
            Npm("eslint", "tests/lint", "eslint"),
            GIT,
        ],
    ),
    Group(
        "redis",
        "Redis 7.0 with redis-cli and redis-benchmark",
        [Conda("redis", "redis-server==7.0.12", "redis-server redis-cli redis-benchmark")],
        tests(
            "migration::",
            "readme::the_commands",
            "redis_clients::introspection_commands",
            "redis_clients::redis_cli_works",
            "redis_differential::redis_benchmark",
            "redis_tools::",
            "security_log::failed_logins",
            "tenant_backups::a_running_redis",
            "tls_ports::a_certificate_logs_in",
            "tls_ports::changed_files",
            "tls_ports::client_certificates",
            "tls_ports::clients_of_other_languages",
            "tls_ports::mistaken_and_silent_clients",
        ),
    ),
    Group(
        "redis-8",
        "Redis 8.8 and Valkey 9.1, whose replies are the expected ones",
        [REDIS_8, VALKEY_9],
        tests(
            "applications::fields::",
            "applications::geo::",
            "applications::notices::events_are_those_of_redis",
            "applications::sizes::",
            "collections::",
            "migration::a_follower_applies_the_newer_writes",
            "redis_differential::",
        ),
    ),
    Group(
        "old-servers",
        "other versions of Redis, and Valkey",
        [*OLD_SERVERS],
        tests("migration::long_run_other_versions"),
        {"FLOTILLA_TESTS_SERVERS": " ".join(name for tool in OLD_SERVERS for name in tool.programs)},
    ),
    Group(
        "prometheus",
        "Prometheus and Alertmanager",
        [PROMETHEUS],
        tests(
            "dashboards::reality::",
            "dashboards::rules::alerts_fire",
            "dashboards::rules::prometheus_and_alertmanager",
            "tls_ports::https_serves_probes",
        ),
    ),
    Group(
        "redis-exporter",
        "Redis's exporter for Prometheus",
        [Machine("prometheus-redis-exporter|redis_exporter", "prometheus-redis-exporter")],
        tests("redis_exporter::"),
    ),
    Group("s3", "SeaweedFS as an S3 server", [Conda("seaweedfs", "seaweedfs==4.18", "weed")], tests(S3_TEST)),
    Group(
        "python-clients",
        "three versions of redis-py, Celery and RQ",
        [
            Pip("python-clients", "tests/clients/requirements.txt", "python-clients=python", precompile=True),
            Pip("python-redis-4", "tests/clients/requirements-4.txt", "python-redis-4=python", precompile=True),
            Pip("python-redis-7", "tests/clients/requirements-7.txt", "python-redis-7=python", precompile=True),
        ],
        tests(
            *THREE_LANGUAGES,
            CLUSTER_CLIENTS,
            PIPELINES,
            "job_queues::",
            "redis_clients::introspection_commands",
            "redis_clients::redis_py_works",
            "redis_tools::common_redis_tools",
        ),
    ),
    Group(
        "node-clients",
        "Node.js with node-redis, ioredis, BullMQ and Playwright",
        [NODE, NODE_CLIENTS],
        tests(
            *THREE_LANGUAGES,
            CLUSTER_CLIENTS,
            PIPELINES,
            "job_queues::",
            "migration::sources::long_run_jobs",
            "page::",
            "readme::long_run_the_job_queue",
        ),
        {"NODE_PATH": str(NODE_CLIENTS.modules)},
    ),
    Group(
        "go",
        "go-redis",
        [GoProgram("go-writer", "tests/clients/go", GO_REDIS)],
        tests("failover::(writers|pipelines)::long_run_go_"),
    ),
    Group(
        "java",
        "Jedis and Lettuce",
        [Maven("java-clients", "tests/clients/java/pom.xml")],
        tests("failover::writers::long_run_java_"),
    ),
    Group("php", "PHP with phpredis", [Machine("php", "php-cli php-redis", has_phpredis)], tests(*THREE_LANGUAGES)),
    Group("sidekiq", "Ruby with Sidekiq", [Machine("ruby sidekiq", "ruby-sidekiq")], tests("job_queues::sentinel::")),
    Group("haproxy", "HAProxy", [Machine("haproxy", "haproxy")], tests("failover::the_manuals_haproxy")),
    Group(
        "chromium",
        "a browser for the status page",
        [Machine("chromium|google-chrome|chromium-browser", "chromium")],
        tests("page::"),
    ),
    Group(
        "age",
        "age and zstd, for backups",
        [AGE],
        either(
            tests(
                "backups::a_backup_keeps_its_progress",
                "backups::bad_input_is_refused",
                "backups::shares_make_one_encrypted_backup",
                "users::input::an_encrypted_backup",
            ),
            tests(
                "part::tests::damage_yields_no_wrong_record",
                "part::tests::the_age_and_zstd_programs",
                "part::tests::wrong_keys",
                "verify::tests::a_flipped_bit_in_an_encrypted_file",
                binary="flotilla-backup",
            ),
        ),
    ),
    Group(
        "curl",
        "curl, which signs requests for S3 since version 7.75",
        [FirstOf(recent("curl", "7.75"), Conda("curl", "curl==8.20.0", "curl"))],
        either(
            tests(
                S3_TEST,
                "dashboards::reality::",
                "planted_password::",
                "readme::the_commands",
                "tls_ports::https_serves_probes",
            ),
            KV_EXAMPLE,
        ),
    ),
    Group(
        "openssl",
        "the command line of OpenSSL 3",
        [OPENSSL],
        either(
            tests(
                "certificates::the_commands_for_an_own_ca",
                "migration::checks::ordinary_certificates",
                "pods::a_shared_certificate",
                "tls_ports::a_certificate_logs_in",
            ),
            KV_EXAMPLE,
        ),
    ),
    Group(
        "xz",
        "xz and tar, for the data of earlier releases",
        [FirstOf(recent("xz", "5.0"), Conda("xz", "xz==5.8.3", "xz")), Machine("tar", "tar")],
        either(
            tests(
                "backups::a_backup_of",
                "backups::an_export_of",
                "data::",
                "old_nodes::a_member_",
                binary="flotilla-tests::released",
            ),
            tests("a_directory_of", binary="kv::processes"),
        ),
    ),
    Group(
        "script", "script, which provides a terminal", [Machine("script", "bsdutils")], tests("orders::replace_asks")
    ),
    Group("git", "git, for the lints and for the sources of the previous release", [GIT]),
    Group(
        "namespaces",
        "the right to create user and mount namespaces",
        [
            Permission(
                can_mount,
                "`unshare --map-root-user --mount` cannot mount a tmpfs. Install util-linux, and allow user "
                "namespaces. On Ubuntu, run `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`.",
            )
        ],
        tests(
            "dashboards::reality::",
            "full_disk::",
            "joining::a_node_tries_every_address",
            "joining::init_founds_no_cluster_while_the_resolver",
        ),
    ),
    Group(
        "suites",
        "the test suites of redis-py and Django, for tests/suites/run",
        [PipWithSources("suites", "tests/suites/requirements.txt", "tests/suites/sources.txt", "python-suites=python")],
    ),
    Group(
        "helm",
        "Helm and Compose, for tests/containers/run",
        [
            Conda("helm", "kubernetes-helm==4.2.0 docker-compose==5.5.1", "helm docker-compose"),
            Pip("python-containers", "tests/containers/requirements.txt", "python-containers=python"),
        ],
    ),
    Group(
        "packaging",
        "root, Kubernetes and Debian's tools, for tests/debian and tests/containers/run --long",
        [
            Permission(has_root, "It needs root, with the right to create namespaces."),
            Machine(
                "lintian mmdebstrap dpkg-shlibdeps buildah bwrap ip ps",
                "lintian mmdebstrap dpkg-dev buildah bubblewrap iproute2 procps",
            ),
            Conda(
                "kubernetes",
                "kubernetes-server==1.34.3 kubernetes-client==1.34.3 etcd==3.4.16",
                "kube-apiserver kube-controller-manager kubectl etcd",
            ),
            AGE,
            OPENSSL,
            PROMETHEUS,
        ],
    ),
    Group(
        "macos",
        "Rust with the standard library for macOS, for tests/macos",
        [
            Conda(
                "macos",
                " ".join(f"{package}=={RUSTC.get('release')}" for package in MACOS_RUST),
                "rustc-for-macos=rustc",
                with_dependencies=False,
            )
        ],
    ),
    Group(
        "llvm-profdata",
        "the llvm-profdata of rustc's LLVM version, for node/packaging/compile",
        [
            FirstOf(
                Found("llvm-profdata", rustup_profdata),
                Conda("llvm", f"llvm-tools-{LLVM}", f"llvm-profdata=llvm-profdata-{LLVM}"),
            )
        ],
        env={"LLVM_PROFDATA": str(BIN / "llvm-profdata")},
    ),
]
