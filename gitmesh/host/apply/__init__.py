"""Apply a filled declaration to the node, and roll back changes that fail.

Step 5 of a pull (`host.pull.steps.apply`) enters at `rollback.py`, which calls `phases.py`.
"""
