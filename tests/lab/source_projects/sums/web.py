from urllib.parse import parse_qs

from tasks import add


def application(environ, start_response):
    numbers = [int(each) for each in parse_qs(environ["QUERY_STRING"]).get("n", [])]
    answer = add.delay(numbers).get(timeout=25) if numbers else "Pass the numbers as n."
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [str(answer).encode()]
