apiVersion: core.openfeature.dev/v1beta1
kind: FeatureFlag
metadata: {name: ui, namespace: prod}
spec:
  flagSpec:
    flags:
      banner: {state: ENABLED, variants: {on: true, off: false}, defaultVariant: on}
---
apiVersion: v1
kind: Service
metadata: {name: web}
---
apiVersion: core.openfeature.dev/v1beta1
kind: FeatureFlag
metadata: {name: api, namespace: prod}
spec:
  flagSpec:
    $evaluators:
      pro: {"==": [{var: plan}, pro]}
    flags:
      quota:
        state: ENABLED
        variants: {low: 1, high: 9}
        defaultVariant: low
        targeting: {if: [{$ref: pro}, high]}
