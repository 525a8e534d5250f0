"""A worker and a producer of Celery. tests/tests/product/job_queues.rs describes the arguments."""

import sys

import jobs
from celery import Celery

USER = "{username}:{password}".format_map(jobs.LOGIN)
SENTINEL_URL = ";".join(f"sentinel://{USER}@{host}:{port}" for host, port in jobs.SENTINELS)
URL = SENTINEL_URL or f"redis://{USER}@127.0.0.1:{sys.argv[2]}"
app = Celery(broker=URL, backend=URL)
app.conf.update(task_acks_late=True, task_ignore_result="--faults" in sys.argv)
if jobs.SENTINELS:
    options = {"master_name": "mymaster", "sentinel_kwargs": jobs.LOGIN}
    app.conf.broker_transport_options = app.conf.result_backend_transport_options = options
square = app.task(name="square")(jobs.record)

if sys.argv[1] == "work":
    # The pool has no child processes, so none remains when the test kills the worker.
    app.worker_main(["--quiet", "worker", "--pool=solo", f"--hostname=worker-{sys.argv[2]}"])
else:
    jobs.produce(square.delay, lambda job: job.get(timeout=jobs.TIMEOUT))
