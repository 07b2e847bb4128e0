"""API clients for GitHub, GitLab, Gitea and Forgejo, and the settings that a mesh needs on them."""
