name: Bug report
description: A crash, a wrong result, or a message that did not help
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        This report is public. Logs and `run.json` contain paths and host names, so review them first.
        Report a vulnerability privately, as SECURITY.md describes.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: command
    attributes:
      label: Command, config and output
      description: Include the exit code. For a problem with data, add one row that shows it.
      render: text
    validations:
      required: true
  - type: dropdown
    id: launch
    attributes:
      label: Where did it run?
      options:
        - On one machine
        - On Kubernetes (gofsdp deploy)
        - On Ray (gofsdp submit)
        - Other
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of gofsdp doctor
      description: Run it on the machine that has the problem. It includes the version and the commit.
      render: text
    validations:
      required: true
  - type: textarea
    id: files
    attributes:
      label: Output of gpu-check, and the run's records
      description: >-
        For a problem on GPUs, attach the archive from `gofsdp deploy gpu-check` (Kubernetes) or the report of
        `gofsdp gpu-check` (one machine). If a run started, attach its `run.json` and `logs/`.
