name: ubuntu

# Runs the quick start with upstream images. The runner is both the workstation and, through SSH and sudo,
# the server, so the node uses Ubuntu's own kernel, AppArmor profiles and systemd-resolved.
on:
  schedule:
    - cron: '17 4 * * 1'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  quick-start:
    name: Quick start (Ubuntu ${{ matrix.release }})
    strategy:
      fail-fast: false
      matrix:
        release: ['24.04', '26.04']
    runs-on: ubuntu-${{ matrix.release }}
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Turn the runner into a plain server with ufw
        run: |
          sudo systemctl stop docker.socket docker.service
          sudo apt-get update -qq
          sudo apt-get purge -y -qq podman skopeo
          # Some runner images have a second podman, which would take precedence over Ubuntu's.
          sudo rm -rf /usr/local/bin/{podman,crun,runc} /usr/local/{lib,libexec}/podman \
            /usr/local/lib/systemd/system-generators/podman-system-generator
          sudo apt-get install -y -qq openssh-server ufw
          sudo systemctl start ssh
          sudo ufw allow 22/tcp
          sudo ufw --force enable
      - name: Install gitmesh and an SSH key
        run: | # zizmor: ignore[weak-keygen] the key has no passphrase, but it opens only this disposable runner
          pipx install .
          mkdir -p ~/.ssh
          ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
          cat ~/.ssh/id_ed25519.pub >> ~/.ssh/authorized_keys
          echo 'StrictHostKeyChecking accept-new' >> ~/.ssh/config
          chmod go-w ~ ~/.ssh ~/.ssh/*
      - name: Run the quick start
        working-directory: ${{ runner.temp }}
        run: |
          address=$(hostname -I | cut -d' ' -f1)
          gitmesh start home.arpa "$USER@$address" --no-alerts --yes
          cd home
          gitmesh add gitea --yes --no-password
          # Caddy signs local names with its own authority.
          curl --fail --insecure --resolve "gitea.home.arpa:443:$address" https://gitea.home.arpa/api/healthz
          sudo podman exec home.caddy.caddy wget -q --spider https://github.com
          sudo /usr/local/bin/gitmesh doctor
      - name: Show the journal, including AppArmor denials
        if: ${{ failure() }}
        run: sudo journalctl --boot --no-pager --lines=1000
