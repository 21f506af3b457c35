namespace: kubectl-task
resources: [web.yaml]
labels: [{pairs: {by: kustomize}}]
configMapGenerator: [{name: page, literals: ["index.html=first"]}]
