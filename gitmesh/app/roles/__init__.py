"""Give a machine the roles of git host, controller and vault."""
