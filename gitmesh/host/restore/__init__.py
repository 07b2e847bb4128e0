"""`gitmesh restore`: a dump takes the place of one consumer's database, whole or not at all (G8).

`database.py` finds the database, and `backup_file.py` opens the backup. For each server one module reads its
dumps, and one loads what that lets through. `watch.py` stops a load that should not go on.
"""
