name: Bug report
description: Report behavior that differs from the manual.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Report vulnerabilities privately, as SECURITY.md describes. Remove API keys and tenant data from everything that you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: If possible, start with `flotilla dev`. For a failed test, include its seed.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `flotilla --version`, and the name and version of your SDK or client.
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Status and logs
      description: The complete error message. If you operate the cluster, add the output of `flotilla status` and the relevant log lines.
      render: text
