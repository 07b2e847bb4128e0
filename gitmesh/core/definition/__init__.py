"""Checks of a module definition that do not depend on its assignments."""
