"""The parts that the scripts for Celery and RQ share. tests/tests/product/job_queues.rs describes their arguments."""

import itertools
import os
import sys
import time

# Seconds to wait for a result. Only a failure takes so long.
TIMEOUT = 60
# The addresses of the Sentinels, if several ports are given.
SENTINELS = [("127.0.0.1", int(port)) for port in sys.argv[2].split(",") if "," in sys.argv[2]]
LOGIN = {"username": os.environ["JOBS_USER"], "password": os.environ["JOBS_PASSWORD"]}


def append(variable, number):
    """Appends a number to the file that an environment variable names."""
    with open(os.environ[variable], "a", encoding="ascii") as file:
        file.write(f"{number}\n")


def record(number):
    """Records that a worker has done the job, and returns the job's result."""
    append("JOBS_DONE", number)
    return number * number


def produce(enqueue, result_of):
    """Enqueues jobs in order, and checks their results. With `--faults`, it enqueues jobs until it is killed."""
    if "--faults" not in sys.argv:
        jobs = [enqueue(number) for number in range(int(sys.argv[3]))]
        results = [result_of(job) for job in jobs]
        assert results == [number * number for number in range(len(jobs))], results
        return
    for number in itertools.count():
        try:
            enqueue(number)
        except Exception as error:  # noqa: BLE001 - Each library wraps the errors of a connection in its own way.
            print(f"job {number} was not acknowledged: {error}", flush=True)
        else:
            append("JOBS_ACKNOWLEDGED", number)
        time.sleep(0.2)  # pace: The workers must be able to keep up.
