"""A worker and a producer of RQ. tests/tests/product/job_queues.rs describes the arguments."""

import sys

import jobs
from redis import Redis
from rq import Queue, Worker
from rq.cli.helpers import get_redis_from_config

if jobs.SENTINELS:
    settings = {
        "INSTANCES": jobs.SENTINELS,
        "MASTER_NAME": "mymaster",
        "CONNECTION_KWARGS": jobs.LOGIN,
        "SENTINEL_KWARGS": jobs.LOGIN,
    }
    queue = Queue(connection=get_redis_from_config({"SENTINEL": settings}))
else:
    queue = Queue(connection=Redis(host="127.0.0.1", port=int(sys.argv[2]), **jobs.LOGIN))

if sys.argv[1] == "work":
    Worker([queue], connection=queue.connection).work(logging_level="WARNING")
else:
    jobs.produce(
        lambda number: queue.enqueue(jobs.record, number),
        lambda job: job.latest_result(timeout=jobs.TIMEOUT).return_value,
    )
