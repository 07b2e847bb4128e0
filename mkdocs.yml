# Build with `./dev docs`. The navigation follows the links in docs/README.md.
site_name: gitmesh
site_dir: build/site
use_directory_urls: false
theme:
  name: mkdocs
  highlightjs: false  # It would be loaded from a CDN.
  color_mode: auto
plugins: [search]
hooks: [tools/mkdocs_hooks.py]
markdown_extensions:
  - toc: {permalink: true}
validation:
  anchors: warn
  unrecognized_links: warn
