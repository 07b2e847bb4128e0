"""Compare what gitmesh claims with what really ran. Nothing in this package imports gitmesh.

`intent` reads what each commit asks for, and `truth` records what the machines did. Reports lag, so a claim
holds if it was true at some moment after the push of its change. `Check` in ledger.py lists the checks.
"""
