"""Keys and roots in a clone, and what follows when somebody has to go."""
