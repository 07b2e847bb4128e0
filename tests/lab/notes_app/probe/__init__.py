"""A Django app that makes releases observable. The build writes `release.py` and the migrations."""
