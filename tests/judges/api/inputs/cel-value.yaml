{i: 3, f: 2, s: a-b, a-b: x, namespace: x, l: [1, 2, 3], set: [1, 2], set2: [2, 1], m: {a: b}, t: "2020-01-02T03:04:05Z", day: "2020-01-02", d: 90m, b: YQ==, ios: 5%}
