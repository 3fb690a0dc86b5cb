---
# Copies the files of `redoubtctl init` to hosts that have Redoubt's packages, and starts or reloads the services.
# docs/hosts.md, "With Ansible", has the command, and says what is left to `redoubtctl`.
- name: Make the hosts match the folder of redoubtctl init
  hosts: all
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  force_handlers: true
  vars:
    ansible_pipelining: true
    own: "{{ folder }}/{{ inventory_hostname }}"
    deployment: "{{ lookup('file', folder ~ '/deployment.json') | from_json }}"
    host: "{{ deployment.hosts | selectattr('name', '==', inventory_hostname) | first }}"
    witnesses: "{{ deployment.hosts | selectattr('nodes', 'defined') | selectattr('nodes', '==', 0) | list }}"
    with_data: "{{ deployment.hosts | reject('in', witnesses) | list }}"
    ports: "{{ deployment.ports[:host.nodes | default(none)] }}"
    nodes: "{{ ports | map('regex_replace', '^', 'node-') | list }}"
    members: "{{ nodes + (['sentinel'] if deployment.sentinels else []) }}"
    has_agent: "{{ (own ~ '/vip-hook.yaml') is file }}"
    units: "{{ members | map('replace', '-', '@') | list + (['vip-agent'] if has_agent else []) }}"
    check: "{{ prefixes.stdout_lines[members.index(item)] }} redoubt-{{ item.split('-')[0] }} --check-config"
  tasks:
    - name: Refuse to overwrite files that hold roles and votes, which `redoubtctl deploy` takes over
      ansible.builtin.command:
        cmd: grep -q '^config-read-only yes' /etc/redoubt/{{ item }}.conf
        removes: /etc/redoubt/{{ item }}.conf
      loop: "{{ members }}"
      changed_when: false

    - name: Refuse a host of another deployment, or with newer secrets than this copy of the folder
      ansible.builtin.shell:
        cmd: "! grep -qvxFf - /etc/redoubt/revision"
        stdin: "{{ lookup('file', own ~ '/revision').split() | join('\n') }}"
        removes: /etc/redoubt/revision
      changed_when: false

    - name: Refuse a host with another authority, which needs `redoubtctl deploy`
      ansible.builtin.command:
        cmd: cmp - /etc/redoubt/tls/ca.crt
        stdin: "{{ lookup('file', own ~ '/tls/ca.crt') }}"
        removes: /etc/redoubt/tls/ca.crt
      when: deployment.tls
      changed_when: false

    - name: Drop the folder's record of the hosts, or `redoubtctl deploy` would take this run for a colleague's
      ansible.builtin.file:
        path: "{{ folder }}/.seen.json"
        state: absent
      delegate_to: localhost
      become: false
      changed_when: false
      # A folder that cannot be written can be deployed all the same.
      failed_when: false

    - name: Copy the certificates, and all other files but those of the members
      ansible.builtin.copy:
        src: "{{ own }}/{{ item }}"
        dest: /etc/redoubt/{{ item }}
        owner: "{{ 'root' if is_for_group else 'redoubt' }}"
        group: redoubt
        mode: "{{ '0640' if is_for_group else '0600' }}"
        backup: true
      vars:
        is_for_group: "{{ item is match('tls/|vip-|redoubtctl.conf|archive.conf') }}"
        found: "{{ query('fileglob', own ~ '/*', own ~ '/tls/*') | map('relpath', own) | list }}"
      loop: "{{ found | reject('search', '^(node-[0-9]+|sentinel)[.]conf|[.]conf[.]|~$') | list }}"
      diff: false
      notify: Reload the services

    - name: Mount and make the data folders of `init --data-dir`, and let the units write there
      ansible.builtin.shell:
        cmd: |
          set -e
          install -D -m 644 /dev/stdin {{ drop_in }}
          systemctl daemon-reload
          systemd-run -q --collect -p Type=oneshot -p {{ ('RequiresMountsFor="' ~ data ~ '"') | quote }} \
            install -d -m 750 -o redoubt -g redoubt {{ data | quote }} || { rm {{ drop_in }}; exit 1; }
        stdin: |-
          [Unit]
          RequiresMountsFor="{{ data }}"
          [Service]
          Environment="DATA_FOLDER={{ data }}"
          ReadWritePaths="-{{ data }}"
          {{ 'ProtectHome=read-only' if data is match('/home/') else '' }}
        creates: "{{ drop_in }}"
      vars:
        drop_in: /etc/systemd/system/redoubt-{{ item | replace('-', '@') }}.service.d/data-folder.conf
        text: "{{ lookup('file', own ~ '/' ~ item ~ '.conf') }}"
        data: >-
          {{ text | regex_findall('(?mi)^dir +"?(/.*)') | last | default('') | trim | trim('"') }}
      when: data != ''
      loop: "{{ members }}"

    - name: Choose how to run each check, since credentials of systemd exist only while their unit runs
      ansible.builtin.shell: |
        for unit in {{ units | join(' ') }}; do
          if ! systemctl cat redoubt-$unit | grep -qE '^\s*(Load|Set|Import)Credential'; then
            echo env CREDENTIALS_DIRECTORY=/etc/redoubt
          elif systemctl -q is-active redoubt-$unit; then
            echo env CREDENTIALS_DIRECTORY=/run/credentials/redoubt-$unit.service
          else
            echo true
          fi
        done
      register: prefixes
      changed_when: false
      check_mode: false

    - name: Copy the files of the nodes and the Sentinel
      ansible.builtin.copy:
        src: "{{ own }}/{{ item }}.conf"
        dest: /etc/redoubt/{{ item }}.conf
        owner: redoubt
        group: redoubt
        mode: "0600"
        backup: true
        validate: "{{ check }} %s"
      loop: "{{ members }}"
      diff: false
      notify: Reload the services

    - name: Check the certificates and the included files, before the next host gets them
      ansible.builtin.command: "{{ check }} /etc/redoubt/{{ item }}.conf"
      loop: "{{ members }}"
      changed_when: false

    - name: Check the file of the agent
      ansible.builtin.command: "{{ prefixes.stdout_lines[-1] }} runuser -u redoubt-vip redoubt-vip-hook check"
      when: has_agent
      register: checked
      # 1 may only mean that the Sentinels do not run yet.
      failed_when: checked.rc not in [0, 1]
      changed_when: false

    - name: Start the services, now and at every boot
      ansible.builtin.systemd:
        name: redoubt-{{ item }}
        enabled: true
        state: started
      loop: "{{ units }}"

    - name: Turn the nightly backup on, on the first three hosts with data, unless its timer is masked
      ansible.builtin.shell: |
        case $(systemctl is-enabled redoubt-backup.timer) in
          enabled | masked) ;;
          *) systemctl enable --now redoubt-backup.timer && echo started ;;
        esac
      when:
        - host in with_data[:3]
        - lookup('file', own ~ '/' ~ nodes[0] ~ '.conf') is not search('(?mi)^rdb-del-sync-files +yes')
      register: timer
      changed_when: "'started' in timer.stdout"

    - name: Check the archive, which the first host creates, and start its service
      ansible.builtin.shell:
        cmd: |
          set -e
          text=$(cat)
          [ "$text" != "$(cat {{ drop_in }})" ] || exit 0
          runuser -u redoubt -- redoubtctl archive {{ 'create' if host == with_data[0] else 'run --dry-run' }}
          echo "$text" | install -D -m 644 /dev/stdin {{ drop_in }}
          systemctl enable redoubt-archive
          systemctl restart redoubt-archive
          echo started
        stdin: |-
          # {{ url }}
          {% if url is match('/') %}
          [Unit]
          RequiresMountsFor="{{ url }}"
          [Service]
          ReadWritePaths="-{{ url }}"
          {{ 'ProtectHome=read-only' if url is match('/home/') else '' }}
          {% endif %}
      vars:
        drop_in: /etc/systemd/system/redoubt-archive.service.d/store.conf
        text: "{{ lookup('file', own ~ '/archive.conf') }}"
        url: >-
          {{ text | regex_findall('(?mi)^url +"?(?:file://)?(.*)') | last | trim | trim('"') }}
      when:
        - (own ~ '/archive.conf') is file
        - lookup('file', own ~ '/' ~ nodes[0] ~ '.conf') is search('(?mi)^repl-stamps +yes')
      register: archiver
      changed_when: "'started' in archiver.stdout"

  handlers:
    - name: Reload the services
      ansible.builtin.systemd:
        name: redoubt-{{ item }}
        state: reloaded
      loop: "{{ units }}"
