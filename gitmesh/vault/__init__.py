"""The vault, which generates (`store_update`), stores (`store`) and seals (`seal_for_nodes`) secrets."""
