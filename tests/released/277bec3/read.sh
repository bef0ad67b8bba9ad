# Prints the contents of this release's data: two maps. Its lock must go on with a greater token.
atomix map list /users
echo "== settings"
atomix map list /settings
check_token /jobs/nightly
