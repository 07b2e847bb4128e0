"""`gitmesh node remove`: move everything off a node, then retire it."""
