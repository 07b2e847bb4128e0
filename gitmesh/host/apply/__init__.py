"""Apply a filled declaration to the node.

Step 5 of a pull enters at `converge.py`. The sequence of an update is in `update.py`.
"""
