cat > policy.toml <<END
[[role]]
name = "operator"
allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }]

[[grant]]
role = "operator"
to = ["user:admin"]

END
tenure kubernetes connect --print policy >> policy.toml
