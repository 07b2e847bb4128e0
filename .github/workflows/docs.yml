name: docs

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  build:
    name: Build the site
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Build
        run: ./dev docs
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: site
          path: build/site
          if-no-files-found: error

  # A separate job, so that no dependency runs with a token that can write.
  publish:
    name: Publish to GitHub Pages
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      actions: read # to download the site
      contents: write # to push gh-pages
      pages: write # to request a Pages build
    steps:
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh run download "$GITHUB_RUN_ID" --name site --dir site
          touch site/.nojekyll
          git init -q -b gh-pages
          git --work-tree=site add -A
          git -c user.name=docs -c user.email=docs@gitmesh.invalid commit -qm "Build $GITHUB_SHA"
          gh auth setup-git
          git push --force "$GITHUB_SERVER_URL/$GH_REPO" gh-pages
          if [ "$(gh api "repos/$GH_REPO" --jq .has_pages)" = true ]; then
            gh api --method POST "repos/$GH_REPO/pages/builds"
          fi
