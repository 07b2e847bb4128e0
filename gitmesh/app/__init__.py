"""The operations behind the commands and the Python API.

Functions here return values and raise the errors in `app.errors`. They never print or prompt: progress and
questions go through callbacks, and incidental warnings go to `app.log.warn`.
"""
