replicas: 2
greeting: hello
image: nginx:1.27
