# Containers, clusters, clouds and databases. Looking is `fetch` or `read`; a verb that is not listed is unknown.

programs:
  # --- Docker
  - commands: [docker]  # another context may be a live system, so only looking at it is routine
    options: --context= --log-level=
    arguments: subcommand
    passes_options: true
    examples: { "docker --context eu ps": [read], "docker --context eu compose -f a.yml up": [operate] }
  - commands: ["docker compose", "docker-compose", "podman compose"]
    options: -f=task -p=task --file=task --project-name=task --profile=task --ansi= --progress=
    arguments: subcommand
  - commands: ["docker|podman ps|images|logs|version|info|stats|port|history|diff",
               "docker|podman container|image|network|volume|context|buildx ls|list|logs", "docker system df",
               "docker|podman image|network|volume|context|buildx inspect",
               "docker|podman compose ps|logs|ls|images|top|version", "docker-compose ps|logs|images|top|version"]
    effect: read
    options: >-
      -a -q -s -t -l -v -f -n= --all --quiet --follow --timestamps --tail= --since= --until= --format= --filter= --size
      --no-trunc --no-stream --no-color --no-log-prefix --services --status=
    arguments: text...
    examples: { "docker compose logs --tail 50 web": [read] }
  - commands: ["docker|podman top"]  # further words are options of `ps`, which can show the environments
    effect: read
    arguments: text
  - commands: ["docker|podman inspect", "docker|podman container inspect"]  # it prints the container's variables
    effect: secrets
    options: -f= --format=
    arguments: text...
    variants:
      - { if_any: '.*(Env|Config\s*[}|)]|\.\s*[}|)]).*|(.*=)?json' }
      - { with: "-f= --format=", effect: read }
    examples: { "docker inspect -f '{{.State.Status}}' db": [read], "docker inspect db": [secrets] }
  - commands: ["docker compose config", "docker-compose config"]  # without these options it prints the secrets of `.env`
    effect: secrets
    variants: [{ with: "-q --quiet --services --volumes --images", effect: read }]
  - commands: ["docker|podman build", "docker buildx build"]
    effect: run_code
    options: -q -t= -f=source --tag= --file=source --target= --platform= --build-arg=/\w+=.*/ --no-cache --pull --load --progress=
    arguments: source
    variants: [{ with: "--context=", effect: operate }]
    examples: { "docker build -t shop .": [run_code], "docker --context=eu build .": [operate, run_code],
                "docker build --push .": [unknown] }
  - commands: ["docker|podman compose up|build|pull", "docker-compose up|build|pull"]
    effect: run_code
    options: -d -q --detach --build --wait --no-cache --no-deps --quiet-pull
    arguments: task...
    variants: [{ with: "--context=", effect: operate }]
  - commands: ["docker|podman compose down", "docker-compose down"]
    effect: operate
    options: --remove-orphans
    arguments: text...
    variants: [{ with: "-v --volumes --rmi=", effect: delete }]
  - commands: ["docker|podman run|exec|start|stop|restart|kill|pull|cp|tag|create",
               "docker|podman compose run|exec|start|stop|restart|kill", "docker-compose run|exec|start|stop|restart|kill"]
    effect: operate
    other_options: harmless
    arguments: text...
  - commands: ["docker|podman rm|rmi", "docker|podman system|container|image|volume|network|builder|compose prune|rm"]
    effect: delete
    other_options: harmless
    arguments: text...
    examples: { "docker volume prune -f": [delete] }
  - commands: ["docker|podman push"]
    effect: publish
    other_options: harmless
    arguments: text...

  # --- Kubernetes
  - commands: ["kubectl|oc"]
    options: -n= -A --namespace= --all-namespaces --context= --request-timeout=
    arguments: subcommand
    passes_options: true
  - commands: ["kubectl|oc get|describe|logs|top|explain|events|version|api-resources|api-versions|cluster-info|wait",
               "kubectl|oc rollout status|history", "kubectl|oc auth can-i|whoami",
               "kubectl|oc config current-context|get-contexts|get-clusters|view"]
    effect: fetch
    options: >-
      -w -p -f -o= -l= -c= -L= --output= --selector= --field-selector= --container= --all-containers --previous --follow
      --tail= --since= --timestamps --watch --show-labels --no-headers --sort-by= --client --short --for= --timeout=
      --recursive --containers --list --minify --prefix --ignore-not-found
    arguments: "/[^:]*/..."
    variants: [{ if_any: '(?i)(.*,)?secrets?([.,/].*)?|.*secrets?\.ya?ml|dump|.*-file=?.*', effect: secrets }]
    examples: { "kubectl -n prod get pods -o wide": [fetch], "kubectl get cm,secrets -A": [secrets] }
  - commands: ["kubectl|oc delete|drain", "helm uninstall|delete|del|un"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["kubectl|oc apply|create|replace|patch|edit|scale|set|rollout|label|annotate|cordon|taint|exec|run|cp|config",
               "kubectl|oc port-forward|expose|debug", "helm install|upgrade|rollback|test"]
    effect: operate
    other_options: harmless
    arguments: text...
  - commands: [helm]
    options: -n= -A --namespace= --all-namespaces --kube-context=
    arguments: subcommand
    passes_options: true
  - commands: ["helm list|ls|history|hist|version", "helm repo|plugin|dependency|dep list|ls", "helm repo update",
               "helm show|inspect values|chart|readme|crds|all", "helm search repo", "helm get metadata"]
    effect: fetch
    options: >-
      -a -d -l -q -r -o= --all --output= --max= --short --versions --version= --devel --filter= --date --reverse --deployed
      --failed --pending --superseded --uninstalled --no-headers --revision=
    arguments: "/[^:]*/..."
    examples: { "helm --namespace shop list --failed": [fetch], "helm show all oci://example.net/a": [unknown] }
  - commands: ["helm status"]  # as JSON or YAML, it includes the release's values
    effect: fetch
    options: --revision= --show-desc --show-resources
    arguments: text
    variants: [{ with: "-o= --output=", effect: secrets }]
    examples: { "helm status web -n shop": [fetch], "helm status web -o json": [secrets] }
  - commands: ["helm get values|manifest|hooks|notes|all", "helm env", "helm registry login"]
    effect: secrets
    other_options: harmless
    arguments: text...
    examples: { "helm -n shop get values web": [secrets] }
  - commands: ["helm dependency|dep build|update|up", "helm package"]
    effect: run_code
    options: --skip-refresh --version= --app-version= -d=write --destination=write
    arguments: source
  - commands: ["helm repo add|remove|rm", "helm plugin install|update|uninstall", "helm pull|fetch"]
    effect: install
    other_options: harmless
    arguments: text...
  - commands: ["helm push"]
    effect: publish
    other_options: harmless
    arguments: text...
  - commands: ["helm lint|template", "kustomize build", "kubectl kustomize"]
    effect: read
    options: >-
      -f=read --values=read --set= --set-string= --set-json= --strict --debug -s= --show-only= --quiet --with-subcharts
      --include-crds --skip-tests --kube-version= --api-versions= --version=
    arguments: source...

  # --- Terraform
  - commands: ["terraform|tofu"]
    options: -chdir=folder
    arguments: subcommand
  - commands: ["terraform|tofu plan|validate|init|fmt"]  # providers and data sources are code
    effect: run_code
    options: >-
      -no-color -json -check -diff -recursive -upgrade -compact-warnings -detailed-exitcode -input? -backend? -refresh?
      -lock? -var= -var-file= -target= -out=write
    arguments: source
    examples: { "terraform plan -out=plan.bin": [run_code, write] }
  - commands: ["terraform|tofu version|providers|graph|show", "terraform|tofu state list|show",
               "terraform|tofu workspace list|show"]  # `-json` and `-raw` would show sensitive values
    effect: fetch
    options: -no-color
    arguments: read
    variants: [{ if_any: "mirror|lock", effect: unknown }]
  - commands: ["terraform|tofu output"]  # with a name it prints a sensitive value too
    effect: fetch
    options: -no-color
  - commands: ["terraform|tofu|pulumi|cdk|terragrunt destroy", "terraform|tofu state rm", "terraform|tofu workspace delete"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["terraform|tofu|terragrunt apply|import|taint|force-unlock", "pulumi up", "cdk deploy", ansible-playbook]
    effect: operate
    other_options: harmless
    arguments: text...
    variants: [{ if_any: "--?destroy.*", effect: delete }]

  # --- AWS
  - commands: [aws]
    options: --profile= --region= --output= --query= --color= --no-cli-pager --no-paginate
    arguments: subcommand
  - commands: ["aws secretsmanager|ssm|ecr|kms|configure|eks get*|decrypt|export-credentials", "aws sts get-*-token|assume-*",
               "aws lambda get-function|get-function-configuration|list-functions", "aws ecs describe-task-definition",
               "aws cognito-idp describe-user-pool-client"]
    effect: secrets
    other_options: harmless
    arguments: text...
  - commands: ["aws * describe-*|list-*|head-*|lookup-events|validate-template", "aws s3 ls", "aws sts get-caller-identity",
               "aws iam|ce|route53|cloudwatch|cloudformation|cloudfront|logs|sqs|sns|glue|budgets get-*",
               "aws s3api get-bucket-*|get-public-access-block|get-object-tagging|get-object-acl",
               "aws lambda get-policy", "aws logs tail|filter-log-events",
               "aws dynamodb get-item|query|scan", "aws configure list|list-profiles"]
    effect: fetch
    other_options: harmless
    arguments: text...
    variants:
      - { if_any: "--endp.*|(.*=)?(https?|fileb?)://.*", effect: send, options: --endpoint-url= }
      - { if_any: "--debug|userData", effect: secrets, options: --debug }
    examples: { "aws --profile dev ec2 describe-instances": [fetch], "aws s3 ls --endpoint-url http://a.net": [send] }
  - commands: ["aws * delete-*|terminate-*|purge-*|remove-*|deregister-*|rm|rb"]
    effect: delete
    other_options: harmless
    arguments: text...
    examples: { "aws s3 rm s3://backups --recursive": [delete] }
  - commands: ["aws s3 cp|sync|mv"]
    effect: send
    other_options: harmless
    arguments: text...
  - commands: ["aws * create-*|put-*|update-*|modify-*|run-*|start-*|stop-*|reboot-*|attach-*|authorize-*|invoke|deploy"]
    effect: operate
    other_options: harmless
    arguments: text...

  # --- Google Cloud. Names follow the verb, so the words before it must be groups: most end in `s`.
  - commands: [gcloud]
    options: --project= --format= --quiet -q
    arguments: subcommand
    passes_options: true
  - commands: ["gcloud * delete|rm", "gcloud * * delete|destroy|rm", "gcloud * * * delete", "gsutil rm|rb", "bq rm"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["gcloud * create|deploy|update|ssh|submit", "gcloud * * create|deploy|update|start|stop|reset|patch|add-*|set-*|remove-*"]
    effect: operate
    other_options: harmless
    arguments: text...
  - commands: ["gcloud auth print-*|login|application-default", "gcloud secrets versions access", "gcloud * * get-credentials"]
    effect: secrets
    other_options: harmless
    arguments: text...
  - commands: ["gcloud * list|describe|get-iam-policy", "gcloud * *s list|describe|get-iam-policy|get-health",
               "gcloud * networks|service-accounts|docker|images|jobs|services subnets|keys|images|executions|revisions list",
               "gcloud config get|get-value", "gcloud info|version", "gcloud logging read", "gcloud storage ls|du",
               "gcloud functions|app logs read", "gcloud builds log"]
    effect: fetch
    options: >-
      --region= --regions= --zone= --zones= --location= --global --filter= --limit= --sort-by= --page-size= --uri
      --freshness= --platform= --cluster= --instance= --service= --repository= --iam-account= --all --gen2 -l -r
    arguments: text...
    examples: { "gcloud compute instances list --project a": [fetch], "gcloud compute instances delete list": [delete] }
  - commands: ["gsutil ls|du|stat", "bq ls|show"]
    effect: fetch
    options: -l -L -r -h -s --format= --schema
    arguments: text...

  # --- Azure. Names are the values of options, so the last word is the verb.
  - commands: ["az keyvault secret|key show|download", "az * * keys|credential|appsettings|connection-string list|show",
               "az * keys|credential|secret list|show", "az account get-access-token", "az aks get-credentials"]
    effect: secrets
    other_options: harmless
    arguments: text...
  - commands: ["az * list|show", "az * * list|show", "az * * * list|show", "az * * * * list|show", "az version",
               "az * list-locations|list-sizes|list-skus|list-ip-addresses|get-instance-view", "az webapp log tail"]
    effect: fetch
    options: >-
      -d -g= -n= -o= -l= --resource-group= --name= --output= --query= --location= --subscription= --ids= --all --tag=
      --account-name= --container-name= --cluster-name= --server= --vault-name= --assignee= --scope= --show-details
      --resource-type= --auth-mode= --vnet-name= --nsg-name= --repository=
    examples: { "az vm list -g shop -o table": [fetch], "az keyvault secret show -n a": [secrets] }
  - commands: ["az * delete", "az * * delete|purge|delete-batch", "az * * * delete"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["az * create|update|start|stop|restart|deallocate", "az * * create|update|set"]
    effect: operate
    other_options: harmless
    arguments: text...

  # --- databases
  - commands: [psql]
    options: >-
      -A -t -q -x -X -w -H -U= -h=host -p= -d=host -F= -c=sql -v=/ON_ERROR_STOP=\w+/ -P=/pager(=off)?/ --csv --command=sql
      --username= --host=host --port= --dbname=host --no-align --tuples-only --no-psqlrc
    arguments: host text
    stdin: sql
    dialect: postgres
    variants: [{ with: "-l --list", effect: read }]
    examples: { "psql shop -Atc 'SELECT 1'": [read], "psql -c 'DROP TABLE a'": [delete], "psql -c '\\! ls'": [unknown] }
  - commands: ["mysql|mariadb"]
    options: -B -N -s -t -p? -u= -h=host -P= -D= -e=sql --execute=sql --user= --host=host --port= --database= --password? --batch
    arguments: text
    stdin: sql
    dialect: mysql
    examples: { "mysql -u root shop -e 'SHOW TABLES'": [read], "mysql shop < dump.sql": [read, unknown] }
  - commands: [sqlite3]
    options: -header -column -json -csv -line -box -table -readonly -batch
    arguments: read sql...
    stdin: sql
    dialect: sqlite
    examples: { "sqlite3 a.db .tables": [read], "sqlite3 a.db '.shell ls'": [read, unknown] }
  - commands: [redis-cli]
    effect: read
    options: -h=host -p= -n= --raw
    arguments: >-
      /(?i)ping|info|dbsize|get|mget|ttl|type|exists|keys|scan|strlen|hget|hgetall|hkeys|llen|lrange|scard|smembers|zcard|zrange/
      text...
    variants: [{ if_any: "(?i)flush(all|db)|del|unlink", effect: delete, arguments: text... }]
    examples: { "redis-cli GET a": [read], "redis-cli -h cache FLUSHALL": [delete] }
  - commands: [pg_isready]
    effect: read
    options: -q -h=host -p= -U= -d=host
  - commands: ["dropdb|dropuser"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["alembic current|history|heads|check|revision"]
    effect: run_code
    options: -v -m= --verbose --autogenerate
  - commands: ["createdb|pg_restore|mongorestore|mysqladmin", "alembic upgrade|downgrade", "prisma migrate|db"]
    effect: database_write
    other_options: harmless
    arguments: text...
