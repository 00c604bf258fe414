# Values of the chart metisfl-site, for a site that takes offers (docs/operations/offers.md).
site:
  name: hospital-a
  spec:
    inbox: https://files.example.org/consortium
    # Replace this with the line in the coordinator's consortium.pub.
    coordinator: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIH5IMlqaYNgo17ioA1/+cEs3zOq2O9xtrVqqF08LkFGX
    # See docs/operations/confinement.md. On a kernel before Linux 7.1, the pod's log names further gaps to accept.
    confinement: Required
    acceptedGaps: [SharedMemory]
    datasets:
      tumours:
        parameters: {data: /data/tumours.csv}
        policy:
          minExamples: 50
          maxTrainings: 500
          # New projects for tables and images need this.
          gradientSteps: true
          table: {maxColumns: 100, maxValues: 30}
          secureAggregation: {minContributors: 3}
          # Masks do not cover metrics.
          metrics: []
volumes:
  - name: data
    persistentVolumeClaim: {claimName: tumours, readOnly: true}
volumeMounts:
  - {name: data, mountPath: /data, readOnly: true}
# For the service and all studies that run at once.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}
