"""Operations on a node between its pulls: boot, restart and uninstall."""
