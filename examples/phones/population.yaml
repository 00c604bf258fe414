maxConnected: 10000
groups:
  - name: phones
    clients: 1000000
    batchSeconds: {median: 2, sigma: 1}
    bytesPerSecond: {median: 100000, sigma: 1}
    availablePercent: 40
    lostPercent: 8
