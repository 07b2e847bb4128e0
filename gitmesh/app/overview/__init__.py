"""The web overview: collect its data, then write or serve its pages."""
