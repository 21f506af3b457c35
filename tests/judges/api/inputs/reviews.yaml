{SelfSubjectReview: {}, TokenReview: {spec: {token: a}}, SelfSubjectAccessReview: {spec: {resourceAttributes: &pods {namespace: RUN, verb: get, resource: pods}}},
  SubjectAccessReview: &review {spec: {user: a, extra: {a: [b]}, resourceAttributes: *pods}}, LocalSubjectAccessReview: *review}
