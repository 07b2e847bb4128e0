# The steps of deploy.sh. Each is one task that needs a single round trip, so nothing is inspected or uploaded first.
#   ansible-playbook playbook.yaml -i HOST, -e 'service=SERVICE image=IMAGE free_port=PORT is_new=false'
- name: Deploy a service
  hosts: all
  gather_facts: false
  vars:
    settings: /srv/peers/{{ service }}.env
    container: "{{ service }}-{{ free_port }}"
  tasks:
    - name: Create the database
      when: is_new | bool
      ansible.builtin.shell: |
        set -e
        password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
        podman exec --interactive peers-postgres psql --quiet --username postgres --set ON_ERROR_STOP=1 <<END
        create role "{{ service }}" login password '$password';
        create database "{{ service }}" owner "{{ service }}";
        END
        echo "DATABASE_URL=postgresql://{{ service }}:$password@host.containers.internal/{{ service }}" > {{ settings }}

    - name: Migrate the database
      ansible.builtin.command: podman run --rm --env-file {{ settings }} {{ image }} /app.sh migrate

    - name: Start the new container
      ansible.builtin.command: >-
        podman run --detach --name {{ container }} --label service={{ service }} --env-file {{ settings }}
        --publish 127.0.0.1:{{ free_port }}:8000 {{ image }}

    - name: Wait until it is healthy
      ansible.builtin.command: >-
        timeout 60 sh -c 'until wget -qO /dev/null http://127.0.0.1:{{ free_port }}/health; do sleep 0.05; done'

    - name: Switch the traffic
      ansible.builtin.shell: |
        set -e
        printf '%s {\n\treverse_proxy 127.0.0.1:%s\n}\n' {{ service }}.example.org {{ free_port }} > /srv/peers/caddy/sites/{{ service }}
        podman exec peers-caddy caddy reload --config /etc/caddy/Caddyfile

    - name: Stop the old container
      when: not is_new | bool
      ansible.builtin.shell: >-
        podman ps --quiet --filter label=service={{ service }} --filter before={{ container }} | xargs -r podman rm --force
