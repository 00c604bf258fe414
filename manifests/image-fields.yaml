# The operator's environment names the images of controllers and learners. This lets `images` replace those too.
images:
  - kind: Deployment
    path: spec/template/spec/containers[]/env[]/value
