contract: git-account
about: A node's account on the mesh's git server. gitmesh requests one for each enrolled node.
fields: {}
