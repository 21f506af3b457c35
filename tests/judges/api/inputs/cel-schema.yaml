{type: object, properties: {i: {type: integer}, f: {type: number}, s: &s {type: string, maxLength: 40}, none: *s, a-b: *s, namespace: *s,
  l: &l {type: array, maxItems: 9, items: {type: integer}}, set: {<<: *l, x-kubernetes-list-type: set}, set2: {<<: *l, x-kubernetes-list-type: set},
  m: {type: object, maxProperties: 9, additionalProperties: *s}, t: {<<: *s, format: date-time}, day: {<<: *s, format: date}, d: {<<: *s, format: duration},
  b: {<<: *s, format: byte}, ios: {x-kubernetes-int-or-string: true}}}
