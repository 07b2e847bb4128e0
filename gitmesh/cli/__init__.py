"""The command line. It starts in `entry_point.py`, and each command is a module in `commands/`."""
