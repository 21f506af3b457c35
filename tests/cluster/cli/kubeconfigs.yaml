# The cases of kubeconfigs.rs. kubectl and kagero must both show the server what `seen` says, or both fail before that.
# `error` is a part of kagero's message. `cluster` and `user` are merged into a kubeconfig with the authority server.crt and the token t.
# @MIRROR is the server's address, @DIR the kubeconfig's directory, and @FILE the content of that file in base64.

# Files
- {seen: Bearer t}
- {saved: json, seen: Bearer t}
- {saved: notepad, seen: Bearer t}
- {saved: powershell, seen: Bearer t}
- {env: {KUBECONFIG: ":@DIR/missing:@DIR/empty:@DIR/config"}, seen: Bearer t}
- {env: {KUBECONFIG: "@DIR/config:@DIR/other/config"}, seen: Bearer t}
- {env: {KUBECONFIG: "@DIR/other/config:@DIR/config"}, seen: Bearer beside-other}
- {env: {KUBECONFIG: "@DIR/other/config:@DIR/config"}, flags: [--context, c], seen: Bearer shadow}
- {env: {KUBECONFIG: "@DIR/config:@DIR/other/config"}, flags: [--context, other], seen: Bearer beside-other}
- {env: {KUBECONFIG: "@DIR/other/config"}, flags: [--kubeconfig, ../config], seen: Bearer t}
- {env: {KUBECONFIG: "@DIR/config:@DIR/other/token"}, error: is not a kubeconfig}
- {flags: [--context, nowhere], error: has no context nowhere}

# Servers
- {cluster: {server: "https://@MIRROR/k8s/a/"}, seen: "Bearer t, prefix /k8s/a"}
- {cluster: {server: "http://@MIRROR"}, seen: ""}
- {cluster: {server: "@MIRROR"}, seen: ""}
- {cluster: {tls-server-name: api.invalid}, seen: "name api.invalid, Bearer t"}
- {cluster: {tls-server-name: other.invalid}, error: not valid for name}
- {cluster: {certificate-authority: "", certificate-authority-data: "@server.crt"}, seen: Bearer t}
- {cluster: {certificate-authority: ec.crt}, error: invalid peer certificate}
- {cluster: {certificate-authority: missing}, error: "certificate-authority: @DIR/missing"}
- {cluster: {certificate-authority: other/token}, error: must be in PEM}
- {cluster: {certificate-authority: ~, certificate-authority-data: "!"}, error: is not base64}
- {cluster: {certificate-authority: ~}, error: invalid peer certificate}
- {cluster: {certificate-authority: ~}, env: {SSL_CERT_FILE: "@DIR/server.crt"}, seen: Bearer t}
- cluster: {certificate-authority: ~, insecure-skip-tls-verify: true}
  user: {client-certificate: ec.crt, client-key: ec.key}
  seen: certificate ec, Bearer t

# Proxies
- cluster: {server: "https://api.invalid", proxy-url: "http://a:b%40@@MIRROR"}
  seen: Basic YTpiQA==, tunnel api.invalid:443, name api.invalid, Bearer t
- {cluster: {proxy-url: "https://@MIRROR"}, env: {SSL_CERT_FILE: "@DIR/server.crt"}, seen: "tunnel @MIRROR, Bearer t"}
- {cluster: {server: "https://api.invalid:7", proxy-url: "socks5://@MIRROR"}, seen: "socks api.invalid:7, name api.invalid, Bearer t"}
- {cluster: {server: "https://api.invalid:7", proxy-url: "socks5://a:b@@MIRROR"}, seen: "a, b, socks api.invalid:7, name api.invalid, Bearer t"}
- {cluster: {proxy-url: "ftp://@MIRROR"}, error: "proxy-url: expected"}
- {cluster: {server: "https://api.invalid"}, env: {https_proxy: "@MIRROR"}, seen: "tunnel api.invalid:443, name api.invalid, Bearer t"}
- {env: {HTTPS_PROXY: "http://@MIRROR"}, seen: Bearer t}
# 0.0.0.0 reaches this machine, but does not count as loopback.
- cluster: &distant {server: "https://0.0.0.0:@PORT", tls-server-name: 127.0.0.1}
  env: {HTTPS_PROXY: "@MIRROR", NO_PROXY: "0.0.0.0:7"}
  seen: tunnel 0.0.0.0:@PORT, Bearer t
- {cluster: *distant, env: {HTTPS_PROXY: "@MIRROR", NO_PROXY: "a.invalid, 0.0.0.0:@PORT"}, seen: Bearer t}
- {cluster: *distant, env: {HTTPS_PROXY: "@MIRROR", no_proxy: "*"}, seen: Bearer t}

# Users
- {user: {token: ~, client-certificate: rsa.crt, client-key: rsa.key}, seen: certificate rsa}
- {user: {token: ~, client-certificate: pkcs8.crt, client-key: "@DIR/pkcs8.key"}, seen: certificate pkcs8}
- {user: {token: ~, client-certificate: ed25519.crt, client-key: ed25519.key}, seen: certificate ed25519}
- {user: {token: "", client-certificate-data: "@ec.crt", client-key-data: "@ec.key\n"}, seen: certificate ec}
- {user: {client-certificate: ec.crt}, error: no client-key}
- {user: {client-certificate: ec.crt, client-key: rsa.key}, error: the client certificate}
- {user: {token: ~, tokenFile: missing}, error: "tokenFile: @DIR/missing"}
- {user: {tokenFile: missing}, seen: Bearer t}
- {user: {token: ~, username: a, password: b}, seen: Basic YTpi}
- user: {as: alice, as-uid: "7", as-groups: [a, b], as-user-extra: {a.io/b: [c]}}
  seen: Bearer t, extra-a.io%2fb c, group a, group b, uid 7, user alice
- {user: {as-groups: [a]}, error: add `as`}
- user:
    token: ~
    auth-provider: {name: oidc, config: {client-id: a, idp-issuer-url: "https://@MIRROR", id-token: e30.eyJleHAiOjk5OTk5OTk5OTl9.c2ln}}
  seen: Bearer e30.eyJleHAiOjk5OTk5OTk5OTl9.c2ln
- {user: {token: ~, auth-provider: {name: unheard-of}}, error: use its exec plugin}

# Login programs. `exec` is merged into a user that runs ./login, which prints the status that its argument prints.
- {exec: {args: [token $A], env: [{name: A, value: b}]}, seen: Bearer b}
- {exec: {args: [token b], apiVersion: client.authentication.k8s.io/v1beta1, interactiveMode: ~}, seen: Bearer b}
- {exec: {command: sh, args: ["@DIR/login", "cat @DIR/certificate.json"]}, seen: certificate ec}
- {exec: {args: ["token $(given server)"], provideClusterInfo: true}, seen: "Bearer https://@MIRROR"}
- exec: {args: ["token $(given audience)"], provideClusterInfo: true}
  cluster: {extensions: [{name: client.authentication.k8s.io/exec, extension: {audience: b}}]}
  seen: Bearer b
- {exec: {args: [exit 1]}, user: {token: t}, seen: Bearer t}
- {exec: {args: [exit 3]}, error: "logging in with ./login: it failed (exit status: 3)"}
- {exec: {args: ["echo {}"]}, error: neither a token nor a certificate}
- {exec: {command: "true"}, error: printed no ExecCredential}
- {exec: {command: not-installed, installHint: Ask Alice}, error: Ask Alice}
- {exec: {args: [token b], interactiveMode: Always}, error: not a terminal}
- {exec: {args: [token b], apiVersion: client.authentication.k8s.io/v1alpha1}, error: v1beta1}
