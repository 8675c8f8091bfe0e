"""manifests.py [VERSION]...: prints the YAML documents on standard input as one JSON list.

Fails if one does not match the schema of these versions of Kubernetes. Custom resources have no schema here.
"""

import json
import sys

import yaml

objects = [one for one in yaml.safe_load_all(sys.stdin) if one]
for version in sys.argv[1:]:
    import kubernetes_validate

    for one in objects:
        if not one["apiVersion"].startswith("monitoring.coreos.com/"):
            kubernetes_validate.validate(one, version, strict=True)
json.dump(objects, sys.stdout)
