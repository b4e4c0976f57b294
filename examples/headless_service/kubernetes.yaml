# The headless service, whose DNS name gives the address of each pod, and the pods.
apiVersion: v1
kind: Service
metadata:
  name: app
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # pods find each other before they are ready, not after
  selector:
    app: app
  ports:
    - port: 9100
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  replicas: 3
  selector:
    matchLabels:
      app: app
  template:
    metadata:
      labels:
        app: app
    spec:
      terminationGracePeriodSeconds: 30  # from SIGTERM, when the pod drains, to SIGKILL
      containers:
        - name: app
          image: registry.example/app:1
          command: ["python", "-m", "examples.headless_service.pod"]
          args: ["app@$(POD_IP)", "--dns", "app", "--port", "9100"]
          securityContext:  # what the Pod Security Standard "restricted" requires
            runAsNonRoot: true
            runAsUser: 1000
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          env:
            - name: PYTHONUNBUFFERED
              value: "1"
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: COOKIE
              valueFrom:
                secretKeyRef:
                  name: app
                  key: cookie
