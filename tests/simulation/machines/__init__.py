"""The simulated machines: real gitmesh code and git repositories, with everything outside them replaced."""
