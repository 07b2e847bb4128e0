# Zensical's settings. Build with `./dev docs`, which adds the navigation from docs/README.md.
site_name: gitmesh
site_description: Deploy containers to plain Linux machines from a git repository.
use_directory_urls: false
theme:
  font: false  # It would be loaded from a CDN.
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - media: '(prefers-color-scheme: light)'
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: '(prefers-color-scheme: dark)'
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}
extra_css: [site.css]
plugins: [search]
markdown_extensions:
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences
