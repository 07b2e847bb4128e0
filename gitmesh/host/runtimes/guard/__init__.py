"""The node's nftables table, which closes protected ports and isolates services from each other."""
