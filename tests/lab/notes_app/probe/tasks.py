"""Record each task, and each start and stop of the worker."""

from celery import shared_task, signals

from probe.events import record


@shared_task
def task():
    record("task")


@signals.worker_init.connect
def record_start(**_):
    record("worker-start")


@signals.worker_shutdown.connect
def record_stop(**_):
    record("worker-stop")
