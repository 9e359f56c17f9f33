module parti/kube/pause

go 1.27.0
