#!/bin/bash
# The start script of Bitnami's image.
exec millrace start "$@"
