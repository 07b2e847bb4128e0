"""`gitmesh restore`: replaces one consumer's database with a dump, completely or not at all (G8).

`database` finds the database and `backup_file` opens the backup. Each server type has one module that filters
dumps and one that loads the result. `watch` aborts a load that must not continue.
"""
