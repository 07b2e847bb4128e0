import os

from celery import Celery

app = Celery("sums", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task
def add(numbers):
    return sum(numbers)
