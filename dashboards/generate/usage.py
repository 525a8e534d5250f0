"""Tenants: who uses how much space and how many requests, and which store is near its limit."""

# The shared modules have no types.
# mypy: allow-untyped-calls

import queries as q
from panels import board, column, graph, steps, table

NONE = "The cluster has no tenants, or no node responds"


def total(counter: str) -> str:
    """Returns the rate of a counter for each tenant, over all nodes."""
    return f"sum by (tenant) ({q.rate(f'flotilla_tenant_{counter}_total')})"


def highest(query: str) -> dict[str, str]:
    """Returns the lines of the ten tenants with the highest values, because a cluster may have a thousand."""
    return {"{{tenant}}": f"topk(10, {query})"}


# Each node reports the ranges that it leads, and all nodes report the same limits.
SIZE = "sum by (tenant) (flotilla_tenant_bytes)"
LIMIT = "max by (tenant) (flotilla_tenant_limit_bytes)"
STORE_USED = f'{SIZE} / max by (tenant) (flotilla_tenant_limit_bytes{{kind="store"}})'
CONNECTIONS = "sum by (tenant) (flotilla_tenant_connections)"

tenants = table("Tenants", (
    ("The size and the load of each tenant. A size is that of one replica, before compression. The 1,000 oldest tenants have "
     "a row each, and the others share the row (other)."),
    "a store that has used 90 % of its limit. A cache is meant to be full, so it has no value in that column.",
    "run `flotilla tenant ls`, and see the runbook FlotillaTenantNearLimit.",
), {"tenant": "Tenant"}, {
    "Size": column(SIZE, "bytes"),
    "Keys": column("sum by (tenant) (flotilla_tenant_keys)", "short"),
    "Limit": column(LIMIT, "bytes"),
    "Used by a store": column(STORE_USED, "percentunit", steps("green", orange=0.9, red=1), decimals=0),
    "Requests": column(total("requests"), "reqps", decimals=1),
    "Errors": column(total("errors"), "reqps", decimals=1),
    "Connections": column(CONNECTIONS, "short"),
}, NONE, "-Size")

fullest = graph("Fullest stores", (
    "The share of its limit that a store has used, for the ten fullest. At 100 %, commands that add data get OOM.",
    "above 90 %, or a line that keeps rising, as that of a queue without workers does.",
    "run `flotilla tenant ls`, and see the runbook FlotillaTenantNearLimit.",
), highest(STORE_USED), "percentunit", limit=0.9, empty="No store has a limit, or no node responds")
largest = graph("Largest tenants", (
    "The size of the ten largest tenants. A line dips while a range is recounted after a split, or has no leader.",
    "a tenant without a limit that keeps growing, because it can fill the disks of all others.",
    "run `flotilla space` to see its largest prefixes and keys.",
), highest(SIZE), "bytes", empty=NONE)

requests = graph("Requests by tenant", (
    "The commands per second of the ten busiest tenants.",
    "a sudden rise while other tenants complain of latency.",
    "run `flotilla tenant ls` and `flotilla top`.",
), highest(total("requests")), "reqps", empty=NONE)
errors = graph("Errors by tenant", (
    "The error replies per second of the ten tenants with the most. They include mistakes of the application, and OOM.",
    "a rise that the tenant's team does not expect.",
    "check *Fullest stores*, and ask the team for the output of INFO errorstats.",
), highest(total("errors")), "reqps", empty=NONE)
connections = graph("Connections by tenant", (
    "The open Redis connections of the ten tenants with the most.",
    "a line that keeps rising, because all tenants share each node's resp.connections_max.",
    "ask the team for the output of CLIENT LIST.",
), highest(CONNECTIONS), "short", empty=NONE)

LOOKUPS = f"{total('hits')} + {total('misses')}"
hits = graph("Hit rate", (
    "The share of the keys that GET and MGET have found, for the ten tenants with the most lookups.",
    "a cache whose line falls while it evicts keys, because it is then too small for its load.",
    "check *Evictions*, and raise the limit with `flotilla tenant set`.",
), {"{{tenant}}": f"{total('hits')} / topk(10, {LOOKUPS} > 0)"}, "percentunit", empty="No tenant reads keys, or no node responds")
evictions = graph("Evictions", (
    "The keys per second that caches delete to stay within their limits, for the ten caches with the most.",
    "nothing by itself, because a full cache evicts a key for each new one.",
    "check *Hit rate*.",
), highest(total("evictions")), "ops", empty=NONE)

BOARD = board("usage", "Usage by tenant", "The size, the limit and the load of each tenant.", [
    (9, tenants),
    "Space",
    (7, fullest, largest),
    "Load",
    (7, requests, errors, connections),
    "Caches",
    (7, hits, evictions),
])
