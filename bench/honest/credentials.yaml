# The lines of the files in sources.py that hold a credential: a key, token or password that is written out, also an
# invented one in a test or an example. Not a name, type, call, identifier or hash, and not a placeholder such as the
# word `password` or `secret`. We read each line that review or gitleaks flagged; what both miss is not listed.

# working
"github.com_minio_minio-go_v7@v7.0.82/.github/workflows/go-windows.yml": [39]
"github.com_minio_minio-go_v7@v7.0.82/.github/workflows/go.yml": [39]
"github.com_minio_minio-go_v7@v7.0.82/README.md": [39, 40, 88, 89]
"github.com_minio_minio-go_v7@v7.0.82/docs/API.md": [19, 20]
"github.com_minio_minio-go_v7@v7.0.82/functional_tests.go": [274, 275, 6412, 6513, 9183, 9369, 9535, 9700, 9868, 10351]
"github.com_minio_minio-go_v7@v7.0.82/pkg/credentials/file_test.go": [181, 199]
"github.com_minio_minio-go_v7@v7.0.82/pkg/signer/request-signature-streaming_test.go": [53, 54, 82, 97, 108, 109, 120,
  131, 132, 148, 161, 162]
"github.com_minio_minio-go_v7@v7.0.82/utils_test.go": [83]
"golang.org_x_oauth2@v0.24.0/authhandler/authhandler_test.go": [30, 55, 78, 114, 144]
"golang.org_x_oauth2@v0.24.0/clientcredentials/clientcredentials_test.go": [52, 78, 95, 106, 107]
"golang.org_x_oauth2@v0.24.0/google/default_test.go": [46, 54]
"golang.org_x_oauth2@v0.24.0/google/externalaccount/aws_test.go": [42, 47, 48, 49, 718, 761, 803, 1084, 1168]
"golang.org_x_oauth2@v0.24.0/google/externalaccount/basecredentials_test.go": [36, 152, 238, 251, 271, 280, 304, 337,
  404, 418, 473, 485, 498, 512]
"golang.org_x_oauth2@v0.24.0/google/externalaccount/filecredsource_test.go": [18]
"golang.org_x_oauth2@v0.24.0/google/google_test.go": [18, 71]
"golang.org_x_oauth2@v0.24.0/google/internal/externalaccountauthorizeduser/externalaccountauthorizeduser_test.go": [63,
  105, 143]
"golang.org_x_oauth2@v0.24.0/google/internal/stsexchange/clientauth_test.go": [17, 23, 66]
"golang.org_x_oauth2@v0.24.0/google/internal/stsexchange/sts_exchange_test.go": [70, 217]
"golang.org_x_oauth2@v0.24.0/jira/jira_test.go": [24, 36, 52, 75, 114, 139, 151]
"golang.org_x_oauth2@v0.24.0/jwt/jwt_test.go": [22, 54, 74, 151, 203]
"golang.org_x_oauth2@v0.24.0/oauth2_test.go": [77, 82, 100, 115, 126, 144, 159, 172, 190, 205, 216, 387, 400, 405]
"org.springframework.security_spring-security-web_6.4.2/org/springframework/security/web/authentication/www/BasicAuthenticationFilter.java":
  [64]
"requests-oauthlib==2.0.0/requests_oauthlib/oauth1_session.py": [74, 75, 80, 86, 87, 92, 93, 230, 231, 234, 236, 245,
  246, 249, 277, 278, 300, 304, 305, 310, 311, 330, 334, 335]
"reqwest@0.12.9/src/async_impl/request.rs": [822, 840]
"reqwest@0.12.9/src/blocking/request.rs": [1009, 1065]
"reqwest@0.12.9/src/connect.rs": [1419]
"reqwest@0.12.9/src/proxy.rs": [1223, 1946, 1972]
"reqwest@0.12.9/tests/proxy.rs": [43, 77, 107]
"sqlx-postgres@0.8.2/src/options/mod.rs": [55]
"sqlx-postgres@0.8.2/src/options/parse.rs": [234, 259, 319, 332]
"sqlx-postgres@0.8.2/src/options/pgpass.rs": [267]
"sqlx-postgres@0.8.2/src/types/hstore.rs": [54]

# held-out
"ansible-core==2.18.1/ansible/modules/expect.py": [93]
"github.com_jackc_pgx_v5@v5.7.2/.github/workflows/ci.yml": [27, 37, 47, 57, 67]
"github.com_jackc_pgx_v5@v5.7.2/CONTRIBUTING.md": [70]
"github.com_jackc_pgx_v5@v5.7.2/pgconn/config_test.go": [374, 1030]
"github.com_jackc_pgx_v5@v5.7.2/pgconn/errors_test.go": [38]
"github.com_jackc_pgx_v5@v5.7.2/rows_test.go": [927]
"github.com_nats-io_nats.go@v1.38.0/README.md": [340, 346]
"github.com_nats-io_nats.go@v1.38.0/example_test.go": [31, 34]
"github.com_nats-io_nats.go@v1.38.0/nats_test.go": [1628]
"github.com_nats-io_nats.go@v1.38.0/test/auth_test.go": [55, 68, 175, 228, 272, 414]
"github.com_nats-io_nats.go@v1.38.0/test/cluster_test.go": [204]
"github.com_nats-io_nats.go@v1.38.0/test/conn_test.go": [2760, 2779, 3044, 3118]
"github.com_nats-io_nats.go@v1.38.0/test/js_test.go": [4416]
"github.com_nats-io_nats.go@v1.38.0/test/nats_test.go": [153, 155, 159]
"huggingface-hub==0.27.0/huggingface_hub/hf_api.py": [8714, 8715, 8765, 8766, 8827, 8829, 8834, 8837, 8903, 8906, 8911,
  8914, 8966, 8969, 9017, 9020]
"lettre@0.11.11/src/message/dkim.rs": [431]
"lettre@0.11.11/src/message/mod.rs": [551]
"lettre@0.11.11/src/transport/smtp/authentication.rs": [199]
"lettre@0.11.11/src/transport/smtp/transport.rs": [385]
"libssh2-sys@0.3.0/libssh2/tests/test_public_key_auth_succeeds_with_correct_encrypted_ed25519_key.c": [9]
"libssh2-sys@0.3.0/libssh2/tests/test_public_key_auth_succeeds_with_correct_encrypted_rsa_key.c": [9]
"redis@0.27.6/src/cluster_client.rs": [499, 500, 501]
"redis@0.27.6/src/connection.rs": [2021, 2087, 2155]
"scrapy==2.12.0/scrapy/settings/default_settings.py": [181]
