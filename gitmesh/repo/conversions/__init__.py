"""Convert the files that earlier releases wrote, so that they keep their meaning."""
