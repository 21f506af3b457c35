# Ansible's collection kubernetes.core: each module does its work, and says `changed` only if something has changed.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ns: ansible-task
    web:
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web, namespace: "{{ ns }}"}
      spec:
        replicas: 2
        selector: {matchLabels: {app: web}}
        template:
          metadata: {labels: {app: web}}
          spec: {containers: [{name: web, image: nginx}]}
    config:
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: config, namespace: "{{ ns }}"}
      data: {a: "1"}
    talker:
      apiVersion: v1
      kind: Pod
      metadata: {name: talker, namespace: "{{ ns }}"}
      spec: {restartPolicy: Never, containers: [{name: a, image: busybox, command: [echo, hi]}]}
  tasks:
  - kubernetes.core.k8s_cluster_info:
    register: info
  - assert: {that: "info.version.server.kubernetes.major == '1'"}
  - kubernetes.core.k8s: {kind: Namespace, name: "{{ ns }}"}

  - kubernetes.core.k8s: {definition: "{{ web }}", apply: true, wait: true, wait_timeout: 60}
    register: made
  - kubernetes.core.k8s: {definition: "{{ web }}", apply: true}
    register: again
  - kubernetes.core.k8s: {definition: "{{ web }}"}
    check_mode: true
    register: checked
  - assert: {that: [made.changed, not again.changed, not checked.changed]}

  - kubernetes.core.k8s: &by_server
      definition: "{{ config }}"
      apply: true
      server_side_apply: {field_manager: ansible}
    register: made
  - kubernetes.core.k8s: *by_server
    register: again
  - assert: {that: [made.changed, not again.changed]}
  - kubernetes.core.k8s: {state: patched, kind: ConfigMap, name: config, namespace: "{{ ns }}", definition: {data: {b: "2"}}}
  - kubernetes.core.k8s_json_patch: {kind: ConfigMap, name: config, namespace: "{{ ns }}", patch: [{op: remove, path: /data/a}]}
    register: patched
  - assert: {that: "patched.result.data == {'b': '2'}"}

  - kubernetes.core.k8s_scale: {kind: Deployment, name: web, namespace: "{{ ns }}", replicas: 3, wait_timeout: 60}
  - kubernetes.core.k8s_info: {kind: Pod, namespace: "{{ ns }}", label_selectors: [app=web]}
    register: pods
  - assert: {that: pods.resources | length == 3}
  - set_fact: {pod: "{{ pods.resources[0].metadata.name }}"}
  - kubernetes.core.k8s_cp: {namespace: "{{ ns }}", pod: "{{ pod }}", remote_path: /tmp/copied, content: copied}
  - kubernetes.core.k8s_exec: {namespace: "{{ ns }}", pod: "{{ pod }}", command: cat /tmp/copied}
    register: said
  - assert: {that: said.stdout == 'copied'}

  - kubernetes.core.k8s:
      state: patched
      kind: Deployment
      name: web
      namespace: "{{ ns }}"
      definition: {spec: {template: {metadata: {annotations: {turn: "2"}}}}}
      wait: true
      wait_timeout: 60
  - kubernetes.core.k8s_rollback: {api_version: apps/v1, kind: Deployment, name: web, namespace: "{{ ns }}"}
    register: back
  - assert: {that: back.changed}

  - kubernetes.core.k8s: {definition: "{{ talker }}"}
  - kubernetes.core.k8s_info: {kind: Pod, name: talker, namespace: "{{ ns }}"}
    register: found
    until: found.resources[0].status.phase == 'Succeeded'
    retries: 30
    delay: 1
  - kubernetes.core.k8s_log: {name: talker, namespace: "{{ ns }}"}
    register: log
  - assert: {that: "log.log_lines[0] == 'hi'"}

  - kubernetes.core.k8s_service: {name: web, namespace: "{{ ns }}", ports: [{port: 80}], selector: {app: web}}
  - kubernetes.core.k8s_taint: {name: n3, taints: [{key: t, effect: NoSchedule}]}
  - kubernetes.core.k8s_taint: {name: n3, taints: [{key: t, effect: NoSchedule}], state: absent}
  - kubernetes.core.k8s_drain: {name: n3, delete_options: {force: true, delete_emptydir_data: true, wait_timeout: 90}}
  - kubernetes.core.k8s_drain: {name: n3, state: uncordon}
  - kubernetes.core.k8s: {state: absent, kind: Deployment, name: web, namespace: "{{ ns }}", wait: true, wait_timeout: 60}
  - kubernetes.core.k8s: {state: absent, kind: Namespace, name: "{{ ns }}", wait: true, wait_timeout: 60}
